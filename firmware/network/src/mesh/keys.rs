//! This node's WireGuard keys for encrypted networks. A key allows impersonating the node, so it
//! exists only in daemon and kernel memory.
//!
//! A key is generated at daemon startup and then daily. It takes effect once the network map has
//! distributed it; see [`super::secure`].

use std::{fmt, time::Duration};

use bramble_cluster::{TunnelKey, chain};
use nlink::{
    Route, Wireguard,
    netlink::{Connection, link::WireguardLink},
};
use tokio::{sync::watch, time::sleep};

use super::{KernelError, failed_to};

/// A temporary interface on which the kernel derives a public key.
const KEYGEN_INTERFACE: &str = "bramble-key";
/// How long a key is used.
const KEY_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
/// The active key and the one being distributed.
const MAX_KEYS: usize = 2;

/// The keys, newest first. Clones share them.
#[derive(Clone, Default)]
pub struct TunnelKeys(watch::Sender<Option<Vec<KeyPair>>>);

struct KeyPair {
    public: TunnelKey,
    private: [u8; 32],
}

impl fmt::Debug for TunnelKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("TunnelKeys").field(&self.public()).finish()
    }
}

impl TunnelKeys {
    /// Generates and rotates keys.
    pub async fn renew(&self) -> ! {
        loop {
            match generate().await {
                Ok(pair) => self.add(pair),
                Err(error) => {
                    let error = chain(&error);
                    tracing::info!(error, "encrypted networks are unavailable on this node");
                    self.0.send_modify(|pairs| *pairs = Some(pairs.take().unwrap_or_default()));
                }
            }
            sleep(KEY_LIFETIME).await;
        }
    }

    /// Waits until the first key generation has succeeded or failed.
    pub async fn settled(&self) {
        let mut pairs = self.0.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _settled = pairs.wait_for(Option::is_some).await;
    }

    /// The public key to advertise, or `None` if the kernel lacks WireGuard.
    pub fn public(&self) -> Option<TunnelKey> {
        self.0.borrow().as_ref()?.first().map(|pair| pair.public)
    }

    /// The private key for one of this node's public keys.
    pub(super) fn private(&self, public: TunnelKey) -> Option<[u8; 32]> {
        let pairs = self.0.borrow();
        pairs.as_ref()?.iter().find(|pair| pair.public == public).map(|pair| pair.private)
    }

    fn add(&self, pair: KeyPair) {
        self.0.send_modify(|pairs| {
            let pairs = pairs.get_or_insert_default();
            pairs.insert(0, pair);
            pairs.truncate(MAX_KEYS);
        });
    }
}

async fn generate() -> Result<KeyPair, KernelError> {
    let mut private = [0; 32];
    getrandom::fill(&mut private).map_err(|error| {
        failed_to("generate a key")(std::io::Error::other(error.to_string()).into())
    })?;
    let kernel = Connection::<Route>::new().map_err(failed_to("open a netlink socket"))?;
    remove(&kernel).await?;
    kernel
        .add_link(WireguardLink::new(KEYGEN_INTERFACE))
        .await
        .map_err(failed_to("use WireGuard"))?;
    let public = derive_public_key(private).await;
    remove(&kernel).await?;
    Ok(KeyPair { public: public?, private })
}

async fn derive_public_key(private: [u8; 32]) -> Result<TunnelKey, KernelError> {
    let action = "generate a key for encrypted networks";
    let wireguard = Connection::<Wireguard>::new_async().await.map_err(failed_to(action))?;
    let set =
        wireguard.set_device_by_name(KEYGEN_INTERFACE, |device| device.private_key(private)).await;
    set.map_err(failed_to(action))?;
    let device = wireguard.get_device_by_name(KEYGEN_INTERFACE).await.map_err(failed_to(action))?;
    let missing_key =
        || failed_to(action)(std::io::Error::from(std::io::ErrorKind::InvalidData).into());
    device.public_key.ok_or_else(missing_key)
}

async fn remove(kernel: &Connection<Route>) -> Result<(), KernelError> {
    let removed = kernel.del_link_if_exists(KEYGEN_INTERFACE).await;
    removed.map(drop).map_err(failed_to("remove the temporary WireGuard interface"))
}

#[cfg(test)]
mod tests {
    use super::{KeyPair, TunnelKeys};

    #[test]
    fn only_the_two_newest_keys_are_kept() {
        let keys = TunnelKeys::default();
        assert_eq!(keys.public(), None);
        for number in 1..=3 {
            keys.add(KeyPair { public: [number; 32], private: [100 + number; 32] });
            assert_eq!(keys.public(), Some([number; 32]));
        }
        assert_eq!(keys.private([3; 32]), Some([103; 32]));
        assert_eq!(keys.private([2; 32]), Some([102; 32]));
        assert_eq!(keys.private([1; 32]), None);
        assert!(!format!("{keys:?}").contains("10"), "private keys are redacted");
    }
}
