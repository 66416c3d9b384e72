//! Decides which entries a search finds, and in which order.

use crate::{recommended, store::Listing};

/// How much of a description is searched. It bounds the memory that a large store takes.
const DESCRIPTION_BYTES: usize = 2_000;

/// How well an entry matches a search. Better matches sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Relevance {
    /// Where the worst of the words was found.
    place: Place,
    /// Recommended applications come first, in their order.
    position: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    WholeName,
    /// Before a part of a name, because "photo" should find Immich before Photoview.
    Keywords,
    StartOfName,
    Index,
    Description,
}

/// The part of a description that [`relevance`] takes.
pub fn searchable(description: &str) -> String {
    description[..description.floor_char_boundary(DESCRIPTION_BYTES)].to_lowercase()
}

/// `None` unless the entry has each of the words, in any case. Without words, all entries are equal.
pub fn relevance(words: &str, listing: &Listing, description: &str) -> Option<Relevance> {
    let words = words.trim().to_lowercase();
    if words.is_empty() {
        return Some(Relevance { place: Place::Index, position: 0 });
    }
    let position = recommended::position(&listing.id).unwrap_or(usize::MAX);
    let name = listing.name();
    let title = listing.title.to_lowercase();
    if name == words || title == words {
        return Some(Relevance { place: Place::WholeName, position });
    }
    let Listing { id, tagline, category, developer, .. } = listing;
    let index = format!("{name} {title} {tagline} {category} {developer}").to_lowercase();
    let keywords = recommended::keywords(id);
    let place_of = |word: &str| {
        // Keywords are matched from their start, so that "ad" is not found in "downloads".
        let is_keyword =
            |keyword: &str| keyword.starts_with(word) || word.strip_suffix('s') == Some(keyword);
        // An ID matches only as a whole, because all IDs of a store share their start.
        if id.eq_ignore_ascii_case(word) {
            Some(Place::WholeName)
        } else if keywords.split(' ').any(is_keyword) {
            Some(Place::Keywords)
        } else if name.starts_with(word) || title.starts_with(word) {
            Some(Place::StartOfName)
        } else if index.contains(word) {
            Some(Place::Index)
        } else {
            description.contains(word).then_some(Place::Description)
        }
    };
    let places: Option<Vec<Place>> = words.split_whitespace().map(place_of).collect();
    Some(Relevance { place: places?.into_iter().max()?, position })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name, tagline and description of each entry.
    const STORE: &[[&str; 3]] = &[
        ["photoview", "A photo gallery", ""],
        ["immich", "Self-hosted media management solution", ""],
        ["adguard-home", "Network-wide protection", ""],
        ["qbittorrent", "A BitTorrent client", ""],
        ["git", "Another tool", ""],
        ["gitea", "A forge", ""],
        ["kiosk", "A slide show", "Shows each PHOTO of an album."],
    ];

    fn search(words: &str) -> Vec<&'static str> {
        let mut found = Vec::new();
        for [name, tagline, description] in STORE {
            let listing = Listing {
                id: format!("org.example.{name}"),
                title: (*name).to_owned(),
                tagline: (*tagline).to_owned(),
                ..Listing::default()
            };
            let rank = relevance(words, &listing, &searchable(description));
            found.extend(rank.map(|rank| (rank, *name)));
        }
        found.sort_by_key(|(rank, _)| *rank);
        found.into_iter().map(|(_, name)| name).collect()
    }

    #[test]
    fn keywords_rank_before_parts_of_names_and_descriptions_last() {
        assert_eq!(search("Photo"), ["immich", "photoview", "kiosk"]);
        assert_eq!(search("photos"), ["immich"]);
        assert_eq!(search("git"), ["git", "gitea"]);
        assert_eq!(search(" ad  blocker "), ["adguard-home"]);
        assert_eq!(search("slide album"), ["kiosk"]);
    }

    #[test]
    fn an_id_matches_only_as_a_whole_and_no_words_match_everything() {
        assert_eq!(search("ORG.example.kiosk"), ["kiosk"]);
        assert!(search("org.example").is_empty());
        assert_eq!(search(" "), Vec::from_iter(STORE.iter().map(|entry| entry[0])));
    }

    #[test]
    fn a_long_description_is_cut_between_characters() {
        assert_eq!(searchable(&"€".repeat(1_000)).len(), 1_998);
    }
}
