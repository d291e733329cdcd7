//! The pictures of plays that the pages of the documentation show. They are in the directory `images`, and their names
//! say what to play: `S07f-etcd.svg` shows S07+f with etcd.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use lock_lab::failure::Failure;
use lock_lab::scenario::{Scenario, catalogue};

/// The names of the files in `images` that the pages in this directory, and in its subdirectories, refer to.
pub(super) fn images(folder: &Path) -> Result<BTreeSet<String>, Failure> {
    let mut images = BTreeSet::new();
    for entry in fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            images.extend(self::images(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let page = fs::read_to_string(&path)?;
            let links = page.split("images/").skip(1).filter_map(|rest| rest.split_once(')'));
            images.extend(links.map(|(name, _)| name.to_owned()));
        }
    }
    Ok(images)
}

/// The scenario and the name of the strategy that an image shows. None if it shows something else.
pub(super) fn play(image: &str) -> Option<(&'static Scenario, &str)> {
    let (id, strategy) = image.strip_suffix(".svg")?.split_once('-')?;
    let scenario = catalogue::all().find(|scenario| scenario.id.replace('+', "") == id)?;
    Some((scenario, strategy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_an_image_says_what_to_play() {
        let found = |image| play(image).map(|(scenario, strategy)| (scenario.id, strategy));
        assert_eq!(found("S07f-etcd.svg"), Some(("S07+f", "etcd")));
        assert_eq!(found("S19-naive-getset.svg"), Some(("S19", "naive-getset")));
        assert_eq!(found("lease.svg"), None);
        assert_eq!(found("two-clients.svg"), None);
    }
}
