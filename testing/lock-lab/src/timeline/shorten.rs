//! Leaves out lines of a time line that is longer than a screen, and marks each gap.

/// A printed line of a time line.
pub(super) struct Line {
    pub(super) text: String,
    /// Whether it is left out first.
    pub(super) is_minor: bool,
}

/// Shortens the time line to at most `most` lines, if possible. It removes minor lines first, and then other lines. Both
/// are removed from the middle outwards, because the end of a scenario usually matters most.
pub(super) fn to(lines: Vec<Line>, most: usize) -> Vec<Line> {
    let middle = lines.len() / 2;
    let mut removable: Vec<_> = (0..lines.len()).collect();
    removable.sort_by_key(|at| (!lines[*at].is_minor, at.abs_diff(middle)));
    let mut is_kept = vec![true; lines.len()];
    for at in removable {
        if length(&is_kept) <= most {
            break;
        }
        is_kept[at] = false;
    }
    let mut shown = Vec::new();
    let mut left_out = Vec::new();
    for (line, is_kept) in lines.into_iter().zip(is_kept) {
        if is_kept {
            close_gap(&mut left_out, &mut shown);
            shown.push(line);
        } else {
            left_out.push(line);
        }
    }
    close_gap(&mut left_out, &mut shown);
    shown
}

/// The number of printed lines: the kept ones, and one for each gap.
fn length(is_kept: &[bool]) -> usize {
    is_kept.chunk_by(|one, next| one == next).map(|run| if run[0] { run.len() } else { 1 }).sum()
}

/// Adds one line that marks the gap. If the gap is a single line, adds that line instead, because it takes no more
/// room.
fn close_gap(left_out: &mut Vec<Line>, shown: &mut Vec<Line>) {
    match left_out.len() {
        0 => {}
        1 => shown.append(left_out),
        count => {
            shown.push(Line {
                text: format!("             ... {count} lines left out (--full shows them)\n"),
                is_minor: false,
            });
            left_out.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(texts: &[(bool, &str)]) -> Vec<Line> {
        texts.iter().map(|(is_minor, text)| Line { text: (*text).to_owned(), is_minor: *is_minor }).collect()
    }

    fn texts(lines: &[Line]) -> Vec<&str> {
        lines.iter().map(|line| line.text.trim()).collect()
    }

    #[test]
    fn messages_in_the_middle_are_removed_first_and_each_gap_is_marked() {
        let all = [
            (true, "first"),
            (false, "a"),
            (true, "m1"),
            (true, "m2"),
            (false, "b"),
            (true, "m3"),
            (true, "m4"),
            (true, "m5"),
            (false, "c"),
            (true, "last"),
        ];
        assert_eq!(to(lines(&all), 10).len(), 10);
        let shown = to(lines(&all), 7);
        let two_lines = "... 2 lines left out (--full shows them)";
        let three_lines = "... 3 lines left out (--full shows them)";
        assert_eq!(texts(&shown), ["first", "a", two_lines, "b", three_lines, "c", "last"]);
    }

    #[test]
    fn actions_are_removed_when_no_message_is_left() {
        let actions: Vec<_> = (0..100).map(|at| format!("action {at}")).collect();
        let all: Vec<_> = actions.iter().map(|action| (false, action.as_str())).collect();
        let shown = to(lines(&all), 10);
        assert_eq!(shown.len(), 10);
        assert_eq!((&*shown[0].text, &*shown[9].text), ("action 0", "action 99"));
    }
}
