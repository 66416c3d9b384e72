//! The password hash in Raspberry Pi Imager's `firstrun.sh`.
//!
//! Its copies are found by their position and erased without moving a byte. Any mixture of old and
//! new sectors is therefore a valid script, and the next boot completes an interrupted erasure.

use std::ops::Range;

const ERASED: u8 = b'*';

/// The hash in a script, unless its erasure has begun.
pub fn hash(script: &[u8]) -> Option<String> {
    let copies: Vec<&[u8]> = spans(script).into_iter().map(|span| &script[span]).collect();
    let is_intact = !copies.iter().any(|copy| copy.contains(&ERASED));
    copies.first().filter(|_| is_intact).map(|copy| String::from_utf8_lossy(copy).into_owned())
}

/// The script with every copy of the hash overwritten; `None` if nothing is left to erase.
pub fn erased(script: &[u8]) -> Option<Vec<u8>> {
    let mut erased = script.to_vec();
    for span in spans(script) {
        erased[span].fill(ERASED);
    }
    (erased != script).then_some(erased)
}

fn spans(script: &[u8]) -> Vec<Range<usize>> {
    // One character for each byte keeps the offsets, whatever the encoding of an SSID.
    let ascii = |byte: &u8| if byte.is_ascii() { char::from(*byte) } else { ' ' };
    let text: String = script.iter().map(ascii).collect();
    let span = |hash: &str| {
        let start = hash.as_ptr().addr() - text.as_ptr().addr();
        start..start + hash.len()
    };
    text.split(['\n', '\r']).filter_map(hash_in_line).map(span).collect()
}

fn hash_in_line(line: &str) -> Option<&str> {
    let (program, arguments) = line.trim().split_once([' ', '\t'])?;
    let word = match program {
        "/usr/lib/userconf-pi/userconf" => {
            arguments.split_whitespace().skip(1).take_while(|it| !it.starts_with('#')).last()?
        }
        "echo" => {
            let (input, _) = arguments.rsplit_once('|').filter(|it| it.1.contains("chpasswd"))?;
            input.split_once(':')?.1
        }
        _ => return None,
    };
    Some(word.trim().trim_matches(['\'', '"'])).filter(|hash| !hash.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "$5$salt$digest";

    /// The second copy is quoted in Imager 1.x.
    fn scripts(hash: &str) -> [Vec<u8>; 2] {
        [format!("\"'{hash}'"), format!("{hash}\"")].map(|second| {
            let user = format!(
                "if [ -f /usr/lib/userconf-pi/userconf ]; then\n   /usr/lib/userconf-pi/userconf \
                 'pi' '{hash}'\r\nelse\n   echo \"$FIRSTUSER:{second} | chpasswd -e\nfi\n"
            );
            [b"imager_custom set_wlan 'caf\xe9' '$5$wireless' 'DE'\n", user.as_bytes()].concat()
        })
    }

    #[test]
    fn only_the_hash_is_erased_wherever_the_power_is_cut() {
        for (old, new) in scripts(HASH).into_iter().zip(scripts(&"*".repeat(HASH.len()))) {
            for cut in 0..=old.len() {
                for (head, tail) in [(&old, &new), (&new, &old)] {
                    let torn = [&head[..cut], &tail[cut..]].concat();
                    assert_eq!(hash(&torn).as_deref(), (torn == old).then_some(HASH));
                    assert_eq!(erased(&torn).as_ref(), (torn != new).then_some(&new));
                }
            }
        }
    }

    #[test]
    fn a_user_without_a_password_has_no_hash() {
        for script in scripts("") {
            assert_eq!((hash(&script), erased(&script)), (None, None));
        }
    }
}
