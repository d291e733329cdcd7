use crate::names::Names;
use crate::value::literal;

/// The function that fences a transaction. Each grant carries it.
#[derive(Debug)]
pub(crate) struct FenceFunction {
    name: String,
    search_path: Option<String>,
}

impl FenceFunction {
    pub(crate) fn new(names: &Names) -> Self {
        Self { name: names.apply("hasp_fence"), search_path: names.search_path() }
    }

    /// The SQL that calls the function. It is one statement, because several cannot have parameters. Afterwards the
    /// user's transaction has its own `search_path` again.
    pub(crate) fn call(&self, arguments: &str) -> String {
        let call = format!("{}({arguments})", self.name);
        // Without FROM, it is faster by a tenth of the transaction.
        let Some(path) = &self.search_path else { return format!("SELECT {call}") };
        // CASE fixes the order of the three calls. `set_config` never returns NULL, and the fence never false.
        format!(
            "WITH former AS MATERIALIZED (SELECT current_setting('search_path') AS path) \
             SELECT CASE WHEN set_config('search_path', {}, true) IS NULL THEN false \
             WHEN {call} THEN set_config('search_path', path, true) IS NOT NULL END FROM former",
            literal(path)
        )
    }
}
