//! Progress on standard error: a bar on a terminal, one line for each step elsewhere.

use std::fmt::{Display, Write};

use indicatif::{HumanDuration, ProgressBar, ProgressState, ProgressStyle};

/// Shows which step a run has reached, and on a terminal how much time is left. Dropping it removes the bar.
///
/// The bar is hidden if standard error is not a terminal. Then each step prints a line.
#[derive(Debug)]
pub struct Progress(ProgressBar);

impl Progress {
    /// Progress on standard error.
    #[must_use]
    pub fn on_stderr() -> Self {
        let style = ProgressStyle::with_template("[{pos}/{len}{left}] {wide_msg}").expect("the template is valid");
        Self(ProgressBar::new(0).with_style(style.with_key("left", write_time_left)))
    }

    /// Increases the expected number of steps.
    pub fn expect(&mut self, steps: usize) {
        self.0.inc_length(steps as u64);
    }

    /// Starts the next step.
    pub fn step(&mut self, what: impl Display) {
        self.0.inc(1);
        self.0.set_message(what.to_string());
        if self.0.is_hidden() {
            eprintln!("[{}/{}] {what}", self.0.position(), self.0.length().unwrap_or(0));
        }
    }

    /// Prints a result on standard output. On a terminal, the bar makes room for it.
    pub fn print(&self, result: impl Display) {
        self.0.suspend(|| println!("{result}"));
    }

    /// Prints a warning on standard error.
    pub fn warn(&self, warning: impl Display) {
        self.0.suspend(|| eprintln!("warning: {warning}"));
    }
}

/// Nothing can be said before a step has ended, nor during the last one.
fn write_time_left(state: &ProgressState, out: &mut dyn Write) {
    if (2..state.len().unwrap_or(0)).contains(&state.pos()) {
        // An error would mean that the line cannot be drawn.
        let _ = write!(out, ", {} left", HumanDuration(state.eta()));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
