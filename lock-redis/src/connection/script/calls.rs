use super::{Call, Shape};

/// Copies of calls, stored in one string. An allocation for each key and argument would be half of the client's work
/// for a renewal.
pub(crate) struct Calls {
    text: String,
    /// The length of each *word*, which is a key or an argument.
    lengths: Vec<usize>,
    shapes: Vec<Shape>,
}

/// Reserves room for a small batch, because other tasks would have to wait during a reallocation.
impl Default for Calls {
    fn default() -> Self {
        const SMALL_BATCH: usize = 16;

        Self::with_capacity(SMALL_BATCH)
    }
}

impl Calls {
    /// With room for `count` calls of the usual size.
    pub(crate) fn with_capacity(count: usize) -> Self {
        const BYTES: usize = 192;
        const WORDS: usize = 7;

        Self {
            text: String::with_capacity(count * BYTES),
            lengths: Vec::with_capacity(count * WORDS),
            shapes: Vec::with_capacity(count),
        }
    }

    pub(crate) fn push(&mut self, call: &Call<'_>) {
        for word in call.keys.iter().chain(call.args) {
            self.text.push_str(word);
            self.lengths.push(word.len());
        }
        self.shapes.push(call.shape());
    }

    /// The calls in their order. They borrow their lists of keys and arguments from `words`, which this overwrites.
    pub(crate) fn list<'a: 'w, 'w>(&'a self, words: &'w mut Vec<&'a str>) -> Vec<Call<'w>> {
        let mut end = 0;
        let word = |length| {
            end += length;
            &self.text[end - length..end]
        };
        *words = self.lengths.iter().copied().map(word).collect();
        let mut rest = &words[..];
        let mut next = |count| rest.split_off(..count).expect("each word has been pushed");
        self.shapes.iter().map(|&Shape { keys, args }| Call { keys: next(keys), args: next(args) }).collect()
    }
}
