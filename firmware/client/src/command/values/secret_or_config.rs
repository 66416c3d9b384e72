//! `--secret db-password` and `--config source=site,target=/etc/site.conf,mode=0440`

use anyhow::{Context, Result, bail};
use bramble_api_types::secret_or_config_reference::{ConfigReference, FileTarget, SecretReference};

/// The default mode of a config. The node chooses the default for secrets.
const CONFIG_MODE: u32 = 0o444;

/// Parses a `--secret` value.
pub(in crate::command) fn secret(text: &str) -> Result<SecretReference> {
    let (secret_name, file) = file(text)?;
    Ok(SecretReference { file, secret_id: String::new(), secret_name })
}

/// Parses a `--config` value.
pub(in crate::command) fn config(text: &str) -> Result<ConfigReference> {
    let (config_name, mut file) = file(text)?;
    file.mode.get_or_insert(CONFIG_MODE);
    Ok(ConfigReference { file, config_id: String::new(), config_name })
}

/// Parses the source name and the target file.
fn file(text: &str) -> Result<(String, FileTarget)> {
    if !text.contains(['=', ',']) {
        return Ok((
            text.to_owned(),
            FileTarget { name: text.to_owned(), ..FileTarget::default() },
        ));
    }
    let (mut source, mut file) = (String::new(), FileTarget::default());
    for part in text.split(',') {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        match key {
            "source" | "src" => value.clone_into(&mut source),
            "target" => value.clone_into(&mut file.name),
            "uid" => value.clone_into(&mut file.uid),
            "gid" => value.clone_into(&mut file.gid),
            "mode" => {
                let mode = u32::from_str_radix(value, 8);
                file.mode = Some(mode.with_context(|| {
                    format!("invalid `{part}`: expected an octal mode, such as 0400")
                })?);
            }
            _ => bail!("invalid `{text}`: unknown option `{key}`"),
        }
    }
    if source.is_empty() {
        bail!("invalid `{text}`: source=<name> is missing");
    }
    if file.name.is_empty() {
        file.name.clone_from(&source);
    }
    Ok((source, file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_defaults_to_the_source_name() -> Result<()> {
        let parsed = secret("key")?;
        assert_eq!(
            (&*parsed.secret_name, &*parsed.file.name, parsed.file.mode),
            ("key", "key", None)
        );
        let parsed = config("source=site,target=/etc/site,uid=33,mode=0440")?;
        assert_eq!((&*parsed.config_name, &*parsed.file.name), ("site", "/etc/site"));
        assert_eq!((&*parsed.file.uid, parsed.file.mode), ("33", Some(0o440)));
        for invalid in ["target=/x", "source=a,mode=rw", "source=a,colour=red"] {
            assert!(secret(invalid).is_err(), "{invalid}");
        }
        Ok(())
    }
}
