//! Reads the address and credentials of a share, as a NAS shows them.

use bramble_api_types::disk::AddRequest;
use bramble_cluster::DiskSpec;

use crate::ControlError;

/// Options that would put a password where it is listed.
const SECRET_OPTIONS: [&str; 4] = ["pass", "password", "password2", "credentials"];

/// The share of a request, without its path. Errors repeat no input, which may hold a password.
pub(super) fn spec(request: &AddRequest) -> Result<DiskSpec, ControlError> {
    let refuse = |message: &str| Err(ControlError::BadRequest(message.to_owned()));
    let Some((file_system, source)) = parse(request.address.trim()) else {
        return refuse(
            "invalid address: expected nfs://HOST/PATH or smb://HOST/SHARE, without credentials or a port",
        );
    };
    let mut options =
        Vec::from_iter(request.options.split(',').filter(|it| !it.is_empty()).map(str::to_owned));
    if options.iter().any(|it| SECRET_OPTIONS.contains(&it.split('=').next().unwrap_or_default())) {
        return refuse("the options must not contain a password: use --password-stdin");
    }
    let (user, password) = (&request.username, &request.password);
    if user.contains([',', '%']) || password.contains(char::is_control) {
        return refuse(
            "the user name or password contains a character that SMB mounts do not support",
        );
    }
    match (file_system, user.split_once('\\')) {
        ("nfs", _) if user.is_empty() && password.is_empty() => {}
        ("nfs", _) => {
            return refuse("NFS has no user name or password: the server admits addresses");
        }
        _ if user.is_empty() && password.is_empty() => options.push("guest".to_owned()),
        _ if user.is_empty() => return refuse("a password needs a user name"),
        (_, Some((domain, user))) => options.push(format!("domain={domain},username={user}")),
        (_, None) => options.push(format!("username={user}")),
    }
    Ok(DiskSpec {
        file_system: file_system.to_owned(),
        source,
        is_read_only: request.read_only,
        options: options.join(","),
        password: password.clone().into_bytes().into(),
        ..DiskSpec::default()
    })
}

/// The file system and the source that `mount` takes.
fn parse(address: &str) -> Option<(&'static str, String)> {
    let address = address.replace('\\', "/").replace("%20", " ");
    let (kind, rest) = match address.split_once("//") {
        Some((scheme, rest)) => match scheme.to_ascii_lowercase().as_str() {
            "" | "smb:" | "cifs:" => ("cifs", rest),
            "nfs:" => ("nfs", rest),
            _ => return None,
        },
        None => ("nfs", address.contains(":/").then_some(address.as_str())?),
    };
    let (host, path) = rest.split_once('/')?;
    let (host, path) = (host.trim_end_matches(':'), path.trim_end_matches('/'));
    let is_name =
        host.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-_".contains(letter));
    let is_ipv6 = host
        .strip_prefix('[')
        .and_then(|it| it.strip_suffix(']'))
        .is_some_and(|it| it.parse::<std::net::Ipv6Addr>().is_ok());
    match kind {
        _ if host.is_empty() || !(is_name || is_ipv6) || path.contains(',') => None,
        "nfs" => Some((kind, format!("{host}:/{path}"))),
        _ => (!path.is_empty()).then(|| (kind, format!("//{host}/{path}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_address_formats_are_parsed() {
        for address in
            ["smb://nas/My%20Films/", r"\\nas\My Films", "//nas/My Films", "CIFS://nas/My Films"]
        {
            assert_eq!(parse(address), Some(("cifs", "//nas/My Films".to_owned())), "{address}");
        }
        for address in ["nfs://nas/volume1/a", "nas:/volume1/a/", "nfs://nas:/volume1/a"] {
            assert_eq!(parse(address), Some(("nfs", "nas:/volume1/a".to_owned())), "{address}");
        }
        assert_eq!(parse("[fd00::1]:/"), Some(("nfs", "[fd00::1]:/".to_owned())));
        for address in [
            "",
            "nas",
            "nas/a",
            "smb://nas",
            "ftp://nas/a",
            "smb://u:p@nas/a",
            "//nas/a,rw",
            "nfs://nas:1/a",
        ] {
            assert_eq!(parse(address), None, "{address}");
        }
    }

    #[test]
    fn a_password_stays_out_of_the_options() {
        let request = |username: &str, options: &str| {
            let [address, username, password, options] =
                ["//nas/a", username, "se,same", options].map(str::to_owned);
            spec(&AddRequest { address, username, password, options, ..AddRequest::default() })
        };
        let disk = request(r"HOME\ann", "vers=3.0").unwrap();
        assert_eq!(disk.options, "vers=3.0,domain=HOME,username=ann");
        assert!(!format!("{disk:?}").contains("same"));
        for (user, options) in [("", ""), ("ann,ro", ""), ("ann", "pass=x")] {
            request(user, options).unwrap_err();
        }
    }
}
