//! The icons and screenshots of applications. A browser gets them from a node, and never contacts
//! a store.

use bramble_catalog::Listing;
use bramble_cluster::limits::CONFIG_BYTES;

use super::{retained, sources};
use crate::{Control, ControlError, app_stores::Store};

const SCREENSHOT_BYTES: usize = 2 << 20;

/// An image. An SVG file can contain script, so it must not be served as a document.
#[derive(Debug)]
pub struct Icon {
    /// Its media type, detected from the content. The store's declaration is ignored.
    pub media_type: &'static str,
    /// Its content.
    pub bytes: Vec<u8>,
}

/// The icon of an entry: the cluster's copy if it is installed, or else the store's.
pub async fn get(control: &Control, source: &str, id: &str) -> Result<Icon, ControlError> {
    let state = control.cluster.state();
    if let Some(icon) = retained::icon(&state, source, id).and_then(recognize) {
        return Ok(icon);
    }
    let store = sources::open(control, &sources::find(&state, source)?.url, false).await?;
    download(&store, store.listing(id)?).await
}

/// One of an entry's screenshots, counted from 0.
pub async fn screenshot(
    control: &Control,
    source: &str,
    id: &str,
    index: usize,
) -> Result<Icon, ControlError> {
    let url = sources::find(&control.cluster.state(), source)?.url;
    let store = sources::open(control, &url, false).await?;
    let details = store.details(store.listing(id)?).await?;
    let missing = || ControlError::Missing(format!("{id} has no valid screenshot {index}"));
    let path = details.screenshots.get(index).ok_or_else(missing)?;
    recognize(&store.read(path, SCREENSHOT_BYTES).await?).ok_or_else(missing)
}

pub(super) async fn download(store: &Store, listing: &Listing) -> Result<Icon, ControlError> {
    let icon = match listing.icon.as_str() {
        "" => None,
        path => recognize(&store.read(path, CONFIG_BYTES).await?),
    };
    icon.ok_or_else(|| ControlError::Missing(format!("{} has no valid icon", listing.id)))
}

fn recognize(bytes: &[u8]) -> Option<Icon> {
    let media_type = match bytes {
        [0x89, b'P', b'N', b'G', ..] => "image/png",
        [0xff, 0xd8, 0xff, ..] => "image/jpeg",
        [b'G', b'I', b'F', b'8', ..] => "image/gif",
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => "image/webp",
        _ if is_svg(&String::from_utf8_lossy(bytes)) => "image/svg+xml",
        _ => return None,
    };
    Some(Icon { media_type, bytes: bytes.to_vec() })
}

/// Whether the first element, after any declarations and comments, is `svg`.
fn is_svg(text: &str) -> bool {
    let mut tags = text.split('<').skip(1);
    tags.find(|tag| !tag.starts_with(['?', '!'])).is_some_and(|tag| tag.starts_with("svg"))
}
