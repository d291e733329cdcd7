//! Tells the user how far a sweep has come.

use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use super::timeline::lock;

const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// How far a sweep has come.
#[derive(Debug, Default)]
pub(super) struct Status {
    /// Zero while the plots are recorded.
    pub(super) depth: usize,
    /// The cases of this depth. One that is played again counts twice.
    pub(super) cases: usize,
    pub(super) played: usize,
    /// The failures of all depths.
    pub(super) failed: usize,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { depth: 0, .. } => f.write_str("recording the plots"),
            Self { depth, cases, played, failed } => {
                write!(f, "{played} of {cases} cases of depth {depth} played, {failed} failed")
            }
        }
    }
}

/// Prints the status again and again. The pauses grow, so that a long sweep does not flood a log.
pub(super) async fn show(backend: &str, status: &Mutex<Status>, mut print: impl FnMut(String) + Send) -> ! {
    let mut pause = FIRST_PAUSE;
    let mut passed = Duration::ZERO;
    loop {
        tokio::time::sleep(pause).await;
        passed += pause;
        print(format!("sweep of {backend}, after {} s: {}\n", passed.as_secs(), lock(status)));
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_status_comes_soon_and_then_once_a_minute() {
        let (status, mut lines) = (Mutex::default(), Vec::new());
        let shown = timeout(Duration::from_secs(200), show("mine", &status, |line| lines.push(line)));
        let play = async {
            tokio::time::sleep(Duration::from_secs(20)).await;
            *lock(&status) = Status { depth: 1, cases: 90, played: 40, failed: 2 };
        };
        let (Err(_elapsed), ()) = tokio::join!(shown, play);
        let recording = [5, 15].map(|time| format!("sweep of mine, after {time} s: recording the plots\n"));
        let playing = [35, 75, 135, 195]
            .map(|time| format!("sweep of mine, after {time} s: 40 of 90 cases of depth 1 played, 2 failed\n"));
        assert_eq!(lines, [&recording[..], &playing].concat());
    }
}
