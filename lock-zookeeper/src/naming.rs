use lock_core::Mode;
use lock_core::backend::ClaimId;

/// The length of a claim's id in a name: as a UUID with its four hyphens, and in plain hex digits.
const UUID_LENGTH: usize = 36;
const HEX_LENGTH: usize = 32;

/// The server pads a sequence number to this length.
const SEQUENCE_LENGTH: usize = 10;

/// How the nodes of a lock are named. All clients of a lock must use the same naming, because Curator and kazoo do not
/// see each other's nodes. If a lock has a node of the other naming, an acquisition fails with an error.
///
/// The node of a reader or a permit also has its size, which is 0 for a reader: `_c_<uuid>-~<size>-lock-<sequence>` or
/// `<32 hex digits>~<size>__lock__<sequence>`. Curator and kazoo treat it as the node of an exclusive lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Naming {
    /// `_c_<uuid>-lock-<sequence>`, the names of Apache Curator's `InterProcessMutex` (Java). The default.
    #[default]
    Curator,
    /// `<32 hex digits>__lock__<sequence>`, the names of kazoo's `Lock` (Python).
    Kazoo,
}

impl Naming {
    /// The beginning of the names of a claim's nodes, which identifies them. The server appends the sequence number.
    ///
    /// The mode comes before `-lock-` or `__lock__`, because other clients ignore a node whose name ends differently.
    pub(crate) fn stem(self, claim: ClaimId, mode: Mode) -> String {
        let hex = format!("{:032x}", claim.bits());
        let size = mode.stored_size().map_or_default(|size| format!("{}{size}", self.size_mark()));
        match self {
            Self::Curator => {
                format!("_c_{}-{}-{}-{}-{}{size}-lock-", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
            }
            Self::Kazoo => format!("{hex}{size}__lock__"),
        }
    }

    /// The mode of a *contender*, a node in the queue of a lock. Every name that is not clearly that of a reader or a
    /// permit is a writer's.
    pub(crate) fn mode(self, contender: &str) -> Mode {
        let (start, id_length, word) = match self {
            Self::Curator => ("_c_", UUID_LENGTH, "-lock-"),
            Self::Kazoo => ("", HEX_LENGTH, "__lock__"),
        };
        let size = || {
            let rest = contender.strip_prefix(start)?.get(id_length..)?.strip_prefix(self.size_mark())?;
            let (size, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
            if rest.starts_with(word) { size.parse().ok() } else { None }
        };
        Mode::from_stored_size(size())
    }

    const fn size_mark(self) -> &'static str {
        match self {
            Self::Curator => "-~",
            Self::Kazoo => "~",
        }
    }

    /// The sequence number of a child, if the child is a contender of this naming. The name of a contender ends in
    /// `lock-` or `__lock__`, followed by the server's number, which has at least ten characters.
    pub(crate) fn sequence(self, child: &str) -> Option<i64> {
        let word = match self {
            Self::Curator => "lock-",
            Self::Kazoo => "__lock__",
        };
        let sequence = &child[child.rfind(word)? + word.len()..];
        // The counter is signed. After an overflow, the minus sign is one of the ten characters (`%010d`).
        let digits = sequence.strip_prefix('-').unwrap_or(sequence);
        if sequence.len() < SEQUENCE_LENGTH || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        sequence.parse().ok()
    }

    pub(crate) const fn other(self) -> Self {
        match self {
            Self::Curator => Self::Kazoo,
            Self::Kazoo => Self::Curator,
        }
    }

    pub(crate) const fn client(self) -> &'static str {
        match self {
            Self::Curator => "Curator",
            Self::Kazoo => "kazoo",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_named_as_curator_and_kazoo_name_theirs() {
        let id = ClaimId::random();
        let hex = format!("{:032x}", id.bits());
        let curator = Naming::Curator.stem(id, Mode::Exclusive);
        assert_eq!(curator.len(), "_c_8ef85463-0bb3-4529-9249-767028c89b94-lock-".len());
        assert_eq!(curator.replace('-', ""), format!("_c_{hex}lock"));
        assert_eq!(Naming::Kazoo.stem(id, Mode::Exclusive), format!("{hex}__lock__"));
    }

    #[test]
    fn contenders_are_distinguished_from_other_nodes() {
        let table = [
            ("117149f6201e4dd59f3d67e24785d52a__lock__0000000007", None, Some(7)),
            ("_c_8ef85463-0bb3-4529-9249-767028c89b94-lock-0000000007", Some(7), None),
            ("117149f6201e4dd59f3d67e24785d52a-lock-0000000007", Some(7), None),
            ("lock-0000000007", Some(7), None),
            ("x__lock__-lock-0000000007", Some(7), None),
            ("x-lock-__lock__0000000007", None, Some(7)),
            ("x-lock--2147483648", Some(-2_147_483_648), None),
            ("x-lock--999999999", Some(-999_999_999), None),
            ("x__lock__-000000001", None, Some(-1)),
            ("x-lock--00000001", None, None),
            ("x-lock-0000002147483648123", Some(2_147_483_648_123), None),
            ("x-lock-foo-0000000007", None, None),
            ("write-0000000007", None, None),
            ("x-lock-7", None, None),
            ("x-__LOCK__0000000007", None, None),
            ("x-lock-", None, None),
            ("0", None, None),
        ];
        for (child, curator, kazoo) in table {
            assert_eq!((Naming::Curator.sequence(child), Naming::Kazoo.sequence(child)), (curator, kazoo), "{child}");
        }
    }
}
