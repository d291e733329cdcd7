// Keys for the overview and the fault matrix. Everything else works without this script.
(() => {
  const matrix = document.getElementById('matrix');
  if (!matrix) return;
  const cells = (row) => [...row.querySelectorAll('td a')];
  let lastUsed = matrix;

  for (const table of [document.getElementById('overview'), matrix]) {
    const rows = () =>
      [...table.querySelectorAll('tbody tr')].filter((row) => row.offsetParent && row.querySelector('td a'));

    // The whole table is one tab stop: the cell that had the focus last.
    const stopAt = (cell) => cells(table).forEach((other) => (other.tabIndex = other === cell ? 0 : -1));
    stopAt(table.querySelector('td a'));
    table.addEventListener('focusin', ({ target }) => {
      lastUsed = table;
      if (target.closest('td')) stopAt(target);
    });

    table.addEventListener('keydown', (event) => {
      const row = event.target.closest('tr');
      if (!event.target.closest('td') || event.ctrlKey || event.altKey || event.metaKey) return;
      const [all, line] = [rows(), cells(row)];
      const [y, x] = [all.indexOf(row), line.indexOf(event.target)];
      const above = (by) => all[y + by] && cells(all[y + by])[x];
      const next = {
        ArrowLeft: () => line[x - 1],
        ArrowRight: () => line[x + 1],
        ArrowUp: () => above(-1),
        ArrowDown: () => above(1),
        Home: () => line[0],
        End: () => line.at(-1),
      }[event.key];
      if (!next) return;
      event.preventDefault();
      next()?.focus();
    });
  }

  // Escape returns from a time line to its cell.
  document.addEventListener('keydown', (event) => {
    const article = event.key === 'Escape' && document.activeElement.closest('article');
    const cellIn = (table) => table.querySelector(`a[href="#${CSS.escape(article.id)}"]`);
    if (article) (cellIn(lastUsed) ?? cellIn(matrix))?.focus();
  });
})();
