//! OS updates from the file to the commit, on full disk images, with a power cut at every write.

mod card;
mod cuts;
mod file;
mod medium;
mod settings;
mod suite;
