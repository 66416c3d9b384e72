//! Images on a real file system and a real overlayfs. Needs root, for owners, devices and mounts.

#[cfg(test)]
mod archives;
#[cfg(test)]
mod commits;
#[cfg(test)]
mod fetching;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod full_disk;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod loading;
#[cfg(test)]
mod nodes;
#[cfg(test)]
#[path = "../../src/overlay.rs"]
mod overlay;
#[cfg(test)]
mod pulling;
#[cfg(test)]
mod registry;
#[cfg(test)]
mod rootfs;
#[cfg(test)]
mod sources;
#[cfg(test)]
mod streaming;
