//! Access control lists (acl(5)). Only root can give a file to another user, or to a group that the caller is not in.
//! With an ACL, any user can grant that user or group the same access instead.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{XattrFlags, fsetxattr, getxattr};
use rustix::io::Errno;

/// The extended attribute that stores an ACL. Its value is [`VERSION`], and then the tag, the permissions and the id of
/// each entry (`linux/posix_acl_xattr.h`).
const ATTRIBUTE: &str = "system.posix_acl_access";
const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const MAX_SIZE: usize = 65_536;

/// The tag and the id of an entry. The kernel wants the entries in this order.
type Subject = (u16, u32);

const OWNER: Subject = (0x01, u32::MAX);
const NAMED_USER: u16 = 0x02;
const GROUP: Subject = (0x04, u32::MAX);
const NAMED_GROUP: u16 = 0x08;
const MASK: Subject = (0x10, u32::MAX);
const OTHERS: Subject = (0x20, u32::MAX);

/// Gives `file` a list with the access that `directory` allows, unless a mode can express that.
pub(super) fn copy(directory: &Path, file: &File) -> io::Result<()> {
    let from = directory.metadata()?;
    let to = file.metadata()?;
    let mut list = read(directory, &from)?;
    let [owner, group, others] = [OWNER, GROUP, OTHERS].map(|subject| list[&subject]);
    if to.uid() != from.uid() && from.uid() != 0 {
        list.insert((NAMED_USER, from.uid()), owner);
    }
    if to.gid() != from.gid() && group != others {
        *list.entry((NAMED_GROUP, from.gid())).or_default() |= group;
        list.insert(GROUP, others);
    }
    if list.keys().eq(&[OWNER, GROUP, OTHERS]) {
        return Ok(());
    }
    let mask = list.iter().filter(|(subject, _)| is_masked(**subject)).fold(0, |mask, (_, bits)| mask | bits);
    list.insert(MASK, mask);

    let mut value = VERSION.to_vec();
    for ((tag, id), bits) in list {
        value.extend(tag.to_le_bytes());
        value.extend(if to.is_dir() { bits } else { bits & 0o6 }.to_le_bytes());
        value.extend(id.to_le_bytes());
    }
    Ok(fsetxattr(file, ATTRIBUTE, &value, XattrFlags::empty())?)
}

/// Returns the permissions that each subject has in effect, so the result needs no mask.
fn read(directory: &Path, found: &Metadata) -> io::Result<BTreeMap<Subject, u16>> {
    let mode = found.mode() as u16;
    let mut list = BTreeMap::from([(OWNER, (mode >> 6) & 0o7), (GROUP, (mode >> 3) & 0o7), (OTHERS, mode & 0o7)]);
    let mut value = vec![0; MAX_SIZE];
    let size = match getxattr(directory, ATTRIBUTE, &mut value[..]) {
        Err(Errno::NODATA | Errno::NOTSUP) => return Ok(list),
        size => size?,
    };
    let (entries, _) = value[..size].strip_prefix(&VERSION).ok_or(io::ErrorKind::InvalidData)?.as_chunks::<8>();
    // Tags and permissions use only the first of their two bytes.
    for &[tag, _, bits, _, ref id @ ..] in entries {
        list.insert((tag.into(), u32::from_le_bytes(*id)), bits.into());
    }
    let mask = list.remove(&MASK).unwrap_or(0o7);
    list.iter_mut().filter(|(subject, _)| is_masked(**subject)).for_each(|(_, bits)| *bits &= mask);
    Ok(list)
}

fn is_masked(subject: Subject) -> bool {
    subject != OWNER && subject != OTHERS
}
