//! Hashes with the name of a lock. The script and the client must judge them alike, so the tests of both use them.

use std::collections::BTreeMap;

/// Hashes in no known format of a lock. The script refuses all, and the client waits for those with a ttl.
pub(crate) const DATA: &[Sample] = &[
    lasting("plan=gold credit=250"),
    expiring("plan=gold credit=250"),
    expiring("plan=gold"),
    expiring("owner=worker-7 count=1"),
    expiring("page#=7"),
    lasting("total=3"),
    expiring("total=0"),
    expiring("item:1=2 item:2=1"),
    lasting("mode=dark access=read"),
    lasting("claim:12=open a_field_that_is_just_as_long_as_claims=1"),
    lasting("claim:12=open"),
    lasting("UUID:1=gold"),
    expiring("user=UUID UUID=1"),
    lasting("page#=7"),
];

/// Hashes that are locks, or may be.
pub(crate) const LOCKS: &[Sample] = &[
    // Redisson's plain, fair, spin and fenced locks.
    expiring("UUID:47=2"),
    lasting("UUID:47=1"),
    // Its read-write lock.
    expiring("mode=write UUID:47:write=1 UUID:47=1"),
    expiring("mode=read UUID:#=1"),
    // Its multi-lock, and a page of it without the counts.
    expiring("x=UUID:1 x:UUID:1:lock_count=1 x:UUID:1:expire_time=1727422898000"),
    expiring("x#=UUID:1"),
    // Ids of other forms.
    expiring("worker=1"),
    lasting("web:7=1"),
    expiring("mode=read web:7=1 web:8=1"),
    expiring("mode=write web:7:write=1"),
    expiring("mode=read web:#=1"),
    // Many holds of `Reentrant`, and a lock into which an application has written.
    expiring("UUID:1=600 claim:abcdefabcdefabcdefabcdefabcde#=label"),
    expiring("plan=gold claim:abcdefabcdefabcdefabcdefabcdefab=label"),
    expiring("plan=gold UUID:1=1"),
];

#[derive(Debug)]
pub(crate) struct Sample {
    /// A field with `#` stands for 600 numbered ones, which are more than a page.
    text: &'static str,
    pub(crate) has_ttl: bool,
}

impl Sample {
    pub(crate) fn fields(&self) -> BTreeMap<String, String> {
        let text = self.text.replace("UUID", "2b3c8f0e-6f0f-4b0e-9a3b-1c2d3e4f5a6b");
        let numbered = |(field, value): (&str, &str)| {
            Vec::from_iter((100..700).map(|at| (field.replace('#', &at.to_string()), value.to_owned())))
        };
        text.split(' ').map(|pair| pair.split_once('=').unwrap()).flat_map(numbered).collect()
    }
}

const fn lasting(text: &'static str) -> Sample {
    Sample { text, has_ttl: false }
}

const fn expiring(text: &'static str) -> Sample {
    Sample { text, has_ttl: true }
}
