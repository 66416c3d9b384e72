//! Finds the names that a mistyped one probably means.

use std::collections::BTreeSet;

const MAX_SUGGESTIONS: usize = 3;
const MAX_EDITS: usize = 3;

/// The closest names, if any is close.
pub(super) fn nearest<'a>(typo: &str, names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let typo = typo.to_lowercase();
    let ranked = names.into_iter().filter_map(|it| Some((rank(&typo, &it.to_lowercase())?, it)));
    let ranked = BTreeSet::from_iter(ranked);
    let best = ranked.first().map(|(rank, _)| *rank);
    let closest = ranked.into_iter().take_while(|(rank, _)| Some(*rank) == best);
    closest.map(|(_, name)| name).take(MAX_SUGGESTIONS).collect()
}

/// The number of edits, and whether they give only a part of the name, such as `web` of `shop_web`.
fn rank(typo: &str, name: &str) -> Option<(usize, bool)> {
    let limit = (typo.len() / 3).clamp(1, MAX_EDITS);
    let edits = |name: &str| {
        let is_comparable = name.len().abs_diff(typo.len()) <= limit;
        is_comparable.then(|| strsim::osa_distance(typo, name)).filter(|edits| *edits <= limit)
    };
    let parts =
        name.match_indices(['_', '.', ':', '/']).flat_map(|(at, _)| [&name[..at], &name[at + 1..]]);
    let prefix = (typo.len() >= 3 && name.starts_with(typo)).then_some(limit);
    let partial = parts.filter_map(edits).chain(prefix).map(|edits| (edits, true));
    partial.chain(edits(name).map(|edits| (edits, false))).min()
}
