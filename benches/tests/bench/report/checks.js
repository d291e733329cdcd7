// What the tests look for in a page. Each function returns a list of findings.
const checks = {
  // Elements and texts that leave the window on the right. What a reader can scroll, or cannot see, does not count.
  beyondTheEdge() {
    const width = document.documentElement.clientWidth;
    const isCut = (style) => style.clipPath !== 'none' || style.overflowX === 'auto';
    const canLeave = (element) => element && (isCut(getComputedStyle(element)) || canLeave(element.parentElement));
    return [...document.body.querySelectorAll('*')]
      .filter((element) => element.getBoundingClientRect().right > width + 0.5)
      .filter((element) => element.checkVisibility() && !canLeave(element))
      .map((element) => `${element.tagName} ${element.textContent.slice(0, 40)}`)
      .concat(document.documentElement.scrollWidth > width ? ['the page can be scrolled sideways'] : []);
  },

  // Texts of a time line that leave their bar or their chart, or run into another text.
  crampedTexts() {
    const box = (element) => element.getBoundingClientRect();
    const leaves = (inner, outer) => inner.left < outer.left - 1 || inner.right > outer.right + 1;
    const meet = (one, other) => one !== other && one.y === other.y && one.left < other.right && other.left < one.right;
    const found = [...document.querySelectorAll('.lanes svg')].flatMap((chart) => {
      const texts = [...chart.querySelectorAll('text:not(.harm)')].filter((text) => box(text).width);
      const boxes = texts.map(box);
      const room = (text) => box(text.matches('.fault, .tick') ? chart : text.previousElementSibling);
      return texts.filter((text, at) => leaves(boxes[at], room(text)) || boxes.some((other) => meet(boxes[at], other)));
    });
    return [...new Set(found.map((text) => text.textContent))];
  },

  // Texts whose contrast is below 4.5 (WCAG AA).
  lowContrast() {
    const rgb = (colour) => colour.match(/[\d.]+/g).map(Number);
    const linear = (part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
    const light = ([r, g, b]) => 0.2126 * linear(r / 255) + 0.7152 * linear(g / 255) + 0.0722 * linear(b / 255);
    const ground = (element) => {
      const colour = rgb(getComputedStyle(element).backgroundColor);
      return colour[3] === 0 ? ground(element.parentElement ?? document.documentElement) : colour;
    };
    const hasText = (element) => [...element.childNodes].some((node) => node.nodeType === 3 && node.data.trim());
    // The texts of a time line stand on bars of the same class.
    const behind = (text) => document.querySelector(`rect.${text.classList[0]}`);
    const pairs = [...document.body.querySelectorAll('*')]
      .filter((element) => hasText(element) && element.checkVisibility() && !element.closest('script, style'))
      .map((element) => {
        const style = getComputedStyle(element);
        if (!element.closest('svg')) return [element, style.color, ground(element)];
        const bar = ['lease', 'belief', 'wait', 'overdue'].includes(element.classList[0]) && behind(element);
        return [element, style.fill, bar ? rgb(getComputedStyle(bar).fill) : ground(element)];
      });
    const contrast = (one, other) => (Math.max(one, other) + 0.05) / (Math.min(one, other) + 0.05);
    const found = pairs
      .map(([element, colour, behind]) => [element, contrast(light(rgb(colour)), light(behind))])
      .filter(([, ratio]) => ratio < 4.5);
    const describe = ([element, ratio]) => `${element.tagName}.${element.getAttribute('class')} ${ratio.toFixed(1)}`;
    return [...new Set(found.map(describe))];
  },

  // Ids that are used twice, links that lead nowhere, links without a name, and headings that skip a level.
  structure() {
    const all = (selector) => [...document.querySelectorAll(selector)];
    const ids = all('[id]').map(({ id }) => id);
    const isDead = (href) => href.startsWith('#') && !ids.includes(decodeURIComponent(href.slice(1)));
    const levels = all('h1, h2, h3, h4').map((heading) => Number(heading.tagName[1]));
    return [
      ...ids.filter((id, at) => ids.indexOf(id) !== at).map((id) => `id ${id} is used twice`),
      ...all('a').filter((link) => isDead(link.getAttribute('href'))).map((link) => `${link.hash} is dead`),
      ...all('a').filter((link) => !(link.ariaLabel ?? link.textContent).trim()).map((link) => `${link.hash} has no name`),
      ...levels.filter((level, at) => level > (levels[at - 1] ?? 0) + 1).map((level) => `level ${level} skips one`),
      ...all('th').filter((head) => !head.scope).map((head) => `${head.outerHTML} has no scope`),
    ];
  },
};
