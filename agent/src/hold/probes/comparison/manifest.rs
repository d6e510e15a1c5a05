//! Sums up what a node has in a [`Manifest`] of limited size, and finds the differences from another node's.

use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{
    COMPARED_PATH_MAX, ComparedItem, ComparisonResult, DIFFERENCES_MAX, Difference, Digest,
    MANIFEST_BYTES_MAX, Manifest,
};
use zeroize::Zeroizing;

pub(super) struct DigestKey(Zeroizing<[u8; blake3::KEY_LEN]>);

impl DigestKey {
    pub(super) fn new(secret: &str) -> DigestKey {
        DigestKey(Zeroizing::new(blake3::derive_key("ha-agent comparisons version 1", secret.as_bytes())))
    }

    /// Holders of different releases compare these, so the encoding must not change.
    pub(super) fn digest<'a>(&self, parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
        Digest(hasher.finalize().to_hex().chars().take(Digest::LENGTH).collect())
    }
}

pub(super) struct Contents {
    /// By path.
    pub(super) files: BTreeMap<String, Digest>,
    /// By package.
    pub(super) versions: BTreeMap<String, Digest>,
}

impl Contents {
    /// While it is too large, the folder with the most entries takes their place.
    pub(super) fn manifest(&self, roots: BTreeSet<String>, key: &DigestKey) -> Manifest {
        let mut manifest = Manifest { digest: key.digest([]), roots, items: BTreeMap::new() };
        let mut folders = BTreeSet::new();
        loop {
            manifest.items = self.items(&folders, key);
            let is_too_large = manifest.size() > MANIFEST_BYTES_MAX;
            let Some(folder) = fullest_folder(manifest.items.keys()).filter(|_| is_too_large) else { break };
            folders.insert(folder);
        }

        let items = manifest.items.iter().flat_map(|(item, digest)| [&item.0, &digest.0]);
        manifest.digest = key.digest(manifest.roots.iter().chain(items).map(String::as_bytes));
        manifest
    }

    pub(super) fn compare_with(
        &self,
        reference: &Manifest,
        accepted: &[Difference],
        key: &DigestKey,
    ) -> ComparisonResult {
        let folders = reference.items.keys().filter(|it| it.is_folder()).map(|it| it.0.clone());
        let own = self.items(&folders.collect(), key);

        let mut items = Vec::from_iter(BTreeSet::from_iter(reference.items.keys().chain(own.keys())));
        items.sort_by_key(|it| !it.is_package());

        let sides = items.into_iter().map(|item| Difference {
            item: item.clone(),
            active: reference.items.get(item).cloned(),
            spare: own.get(item).cloned(),
        });
        let differences = sides.filter(|it| it.active != it.spare && !it.is_among(accepted));
        ComparisonResult::Differences {
            reference: reference.digest.clone(),
            first: differences.take(DIFFERENCES_MAX).collect(),
        }
    }

    /// Each of the `folders` ends in `/`, and stands for all files below it.
    fn items(&self, folders: &BTreeSet<String>, key: &DigestKey) -> BTreeMap<ComparedItem, Digest> {
        let unshown = self.files.keys().filter_map(|path| folder_to_show(path));
        let folders = BTreeSet::from_iter(folders.iter().map(String::as_str).chain(unshown));

        let mut parts: BTreeMap<&str, Vec<&[u8]>> = BTreeMap::new();
        for (path, digest) in &self.files {
            let item = folders_above(path).find(|it| folders.contains(it)).unwrap_or(path);
            parts.entry(item).or_default().extend([path.as_bytes(), digest.0.as_bytes()]);
        }

        let files = parts.into_iter().map(|(item, parts)| (item.to_owned(), key.digest(parts)));
        files.chain(self.versions.clone()).map(|(item, digest)| (ComparedItem(item), digest)).collect()
    }
}

/// The outermost comes first.
fn folders_above(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(at, _)| path.get(..=at))
}

/// For a path that a report cannot have: the nearest folder that it can.
fn folder_to_show(path: &str) -> Option<&str> {
    let can_be_shown = |it: &&str| it.len() <= COMPARED_PATH_MAX && !it.contains(char::is_control);
    if can_be_shown(&path) { None } else { folders_above(path).take_while(can_be_shown).last() }
}

/// Among equals, the one with the longest path.
fn fullest_folder<'a>(items: impl Iterator<Item = &'a ComparedItem>) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (folder, _) in
        items.filter(|it| !it.is_package()).filter_map(|it| it.0.trim_end_matches('/').rsplit_once('/'))
    {
        *counts.entry(folder).or_default() += 1;
    }
    counts
        .into_iter()
        .max_by_key(|(folder, count)| (*count, folder.len()))
        .map(|(folder, _)| format!("{folder}/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(files: &[(&str, &str)], version: &str) -> Contents {
        let digest = |text: &str| DigestKey::new("key").digest([text.as_bytes()]);
        Contents {
            files: files.iter().map(|(path, text)| ((*path).to_owned(), digest(text))).collect(),
            versions: [("postfix".to_owned(), digest(version))].into(),
        }
    }

    fn compare(active: &Contents, spare: &Contents, accepted: &[Difference]) -> Vec<Difference> {
        let key = DigestKey::new("key");
        let manifest = active.manifest(BTreeSet::new(), &key);
        assert!(ComparisonResult::Manifest(manifest.clone()).fits());

        let comparison = spare.compare_with(&manifest, accepted, &key);
        assert!(comparison.fits());
        let ComparisonResult::Differences { first, .. } = comparison else {
            panic!("a spare reports differences")
        };
        first
    }

    fn names(differences: &[Difference]) -> Vec<&str> {
        differences.iter().map(|it| it.item.0.as_str()).collect()
    }

    #[test]
    fn changed_missing_and_added_files_are_named_after_the_packages() {
        let active = contents(&[("/etc/a", "1"), ("/etc/b", "1"), ("/etc/same", "1")], "3.7");
        let spare = contents(&[("/etc/a", "2"), ("/etc/c", "1"), ("/etc/same", "1")], "3.8");

        assert_eq!(names(&compare(&active, &spare, &[])), ["postfix", "/etc/a", "/etc/b", "/etc/c"]);
        assert_eq!(compare(&active, &active, &[]), []);
    }

    #[test]
    fn an_accepted_difference_outlasts_a_move_but_no_change() {
        let [one, two, three] = ["1", "2", "3"].map(|text| contents(&[("/etc/a", text)], "3.7"));
        let accepted = compare(&one, &two, &[]);

        assert_eq!(compare(&two, &one, &accepted), []);
        assert_eq!(names(&compare(&one, &three, &accepted)), ["/etc/a"]);
    }

    #[test]
    fn a_large_folder_stands_for_its_files_and_the_others_keep_their_names() {
        let paths = Vec::from_iter((0..1000).map(|it| format!("/etc/apache2/mods/{it}.load")));
        let with = |text| {
            let many = paths.iter().skip(1).map(|it| (it.as_str(), "1"));
            contents(
                &Vec::from_iter(many.chain([(paths[0].as_str(), text), ("/etc/apache2/main", text)])),
                "2.4",
            )
        };

        assert_eq!(names(&compare(&with("1"), &with("2"), &[])), ["/etc/apache2/main", "/etc/apache2/mods/"]);
        assert_eq!(compare(&with("1"), &with("1"), &[]), []);
    }

    #[test]
    fn a_name_that_cannot_be_shown_gives_way_to_its_folder() {
        let long = format!("/etc/b/{}", "x".repeat(250));
        let with = |text| contents(&[("/etc/a/\x1b[2J", text), (&long, text), ("/etc/b/plain", "1")], "1");

        assert_eq!(names(&compare(&with("1"), &with("2"), &[])), ["/etc/a/", "/etc/b/"]);
        assert_eq!(compare(&with("1"), &with("1"), &[]), []);
    }

    #[test]
    fn a_digest_depends_on_the_key() {
        let [one, other] = ["one", "other"].map(|it| DigestKey::new(it).digest([b"password".as_slice()]));
        assert_ne!(one, other);
    }
}
