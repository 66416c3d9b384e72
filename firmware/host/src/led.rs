//! The status LED.
//!
//! The kernel's timer trigger does the blinking, so a pattern needs no work once it is set.

use std::{fs, io, path::PathBuf};

use crate::{Sources, profile};

/// The names of the activity LED in device trees.
const NAMES: &[&str] = &["ACT", "led0", "act", "green:act"];

/// A state that the LED shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LedState {
    /// Booting: fast blinking.
    Booting,
    /// Discovering a cluster: slow blinking.
    Discovering,
    /// Cluster member: on.
    Member,
    /// Leader: on, with a short gap.
    Leader,
    /// Needs attention: off, with a short flash.
    Fault,
    /// Identifies the board to the administrator: flickering.
    Identify,
}

/// A blink pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pattern {
    On,
    /// Milliseconds on and off.
    Blink(u32, u32),
}

impl LedState {
    fn pattern(self) -> Pattern {
        match self {
            Self::Booting => Pattern::Blink(100, 100),
            Self::Discovering => Pattern::Blink(500, 500),
            Self::Identify => Pattern::Blink(50, 50),
            Self::Member => Pattern::On,
            Self::Leader => Pattern::Blink(1900, 100),
            Self::Fault => Pattern::Blink(100, 900),
        }
    }
}

/// A board's status LED.
#[derive(Debug)]
pub struct Led {
    directory: PathBuf,
    current: Option<LedState>,
}

impl Led {
    /// This board's status LED, if it has one.
    pub fn of_this_board(sources: &Sources) -> Option<Self> {
        let name = profile::of_this_board(sources).and_then(|it| it.leds.status.as_deref());
        Self::find(sources, name)
    }

    /// Finds the LED that the profile names, or else the activity LED.
    pub fn find(sources: &Sources, profile: Option<&str>) -> Option<Self> {
        let directory = sources.sys.join("class/leds");
        let names = profile.into_iter().chain(NAMES.iter().copied());
        let found = names.map(|name| directory.join(name)).find(|path| path.exists())?;
        Some(Self { directory: found, current: None })
    }

    /// Shows a state. Repeating the current one does nothing, so that the blinking stays even.
    pub fn show(&mut self, state: LedState) -> io::Result<()> {
        if self.current == Some(state) {
            return Ok(());
        }
        match state.pattern() {
            Pattern::On => {
                self.write("trigger", "none")?;
                let max_brightness = fs::read_to_string(self.directory.join("max_brightness"));
                self.write("brightness", max_brightness.as_deref().map_or("1", str::trim))?;
            }
            Pattern::Blink(on, off) => {
                // The delay attributes exist only after the trigger is selected.
                self.write("trigger", "timer")?;
                self.write("delay_on", &on.to_string())?;
                self.write("delay_off", &off.to_string())?;
            }
        }
        self.current = Some(state);
        Ok(())
    }

    fn write(&self, file: &str, value: &str) -> io::Result<()> {
        fs::write(self.directory.join(file), value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn board(names: &[&str]) -> (tempfile::TempDir, Sources) {
        let sys = tempfile::tempdir().unwrap();
        for name in names {
            let directory = sys.path().join("class/leds").join(name);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("max_brightness"), "255\n").unwrap();
        }
        let sources = Sources { sys: sys.path().to_owned(), ..Sources::default() };
        (sys, sources)
    }

    #[test]
    fn each_state_has_its_pattern() {
        let (_sys, sources) = board(&["PWR", "ACT"]);
        let mut led = Led::find(&sources, None).unwrap();
        let read = |file: &str| {
            fs::read_to_string(sources.sys.join("class/leds/ACT").join(file)).unwrap_or_default()
        };
        led.show(LedState::Leader).unwrap();
        assert_eq!(
            (read("trigger"), read("delay_on"), read("delay_off")),
            ("timer".to_owned(), "1900".to_owned(), "100".to_owned())
        );
        led.show(LedState::Member).unwrap();
        assert_eq!((read("trigger"), read("brightness")), ("none".to_owned(), "255".to_owned()));
        fs::write(sources.sys.join("class/leds/ACT/brightness"), "0").unwrap();
        led.show(LedState::Member).unwrap();
        assert_eq!(read("brightness"), "0", "the pattern is not restarted");
    }

    #[test]
    fn the_profile_selects_the_led_and_a_board_may_have_none() {
        let (_sys, sources) = board(&["PWR", "ACT"]);
        let led = Led::find(&sources, Some("PWR")).unwrap();
        assert!(led.directory.ends_with("PWR"));
        let (_sys, sources) = board(&[]);
        assert!(Led::find(&sources, Some("ACT")).is_none());
    }
}
