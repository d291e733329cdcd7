//! Figures that scenarios measure.

use serde::Serialize;

/// A figure that a scenario measured in addition to its history. A figure above its limit counts as broken.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Figure {
    /// What was counted.
    pub of: &'static str,
    /// The count.
    pub value: f64,
    /// The limit. None if the figure is only reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_most: Option<f64>,
}

impl Figure {
    pub(crate) fn is_too_much(&self) -> bool {
        self.at_most.is_some_and(|at_most| self.value > at_most)
    }
}
