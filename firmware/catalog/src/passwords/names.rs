//! Classifies variables by their names.

const PASSWORDS: &[&str] =
    &["PASSWORD", "PASSWD", "PASSPHRASE", "_PASS", "DBPASS", "_PWD", "_PSW", "_PW"];
const KEYS: &[&str] =
    &["SECRET", "_SALT", "_KEY_BASE", "_KEY_ENCRYPTION", "_KEY_HASH", "SECRET_PASSWORD"];
/// Words of the keys and tokens that an application defines. Others are issued by a provider.
const OWN: &[&str] = &[
    "ADMIN", "AES", "APP_KEY", "COOKIE", "CRYPT", "GATEWAY", "JWT", "MASTER", "SECRET", "SESSION",
    "SIGNING",
];
/// Words of the accounts that exist outside the application.
const FOREIGN: &[&str] = &[
    "_AWS_",
    "_CLIENT_SECRET",
    "_EMAIL_",
    "_IMAP_",
    "_LDAP_",
    "_MAIL_",
    "_MAILER_",
    "_MYJDOWNLOADER_",
    "_OPENVPN_",
    "_ORIGIN_",
    "_PMA_",
    "_REPLICA_",
    "_SMTP_",
    "_VPN_",
];
const BACKENDS: &[&str] =
    &["_DB", "_DATABASE", "_MARIADB", "_MONGO", "_MYSQL", "_POSTGRES", "_REDIS"];
/// Keys without which an application does not start.
const MANDATORY: &[&str] = &["_ENCRYPTION_KEY", "_AUTH_SECRET_KEY", "_JWT_SECRET"];
const IDENTIFIERS: &[&str] = &["USER", "NAME", "HOST", "_DB", "DATABASE", "_ID", "ACCESS_KEY"];
const SWITCHES: &[&str] = &["true", "false", "yes", "no", "on", "off", "0", "1", "null", "none"];

/// The purpose of a variable. A value with several purposes has the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// A password or token that a person enters.
    Login,
    /// A key, whose length and alphabet may matter.
    Key,
    /// A password between services.
    Backend,
    /// A credential that cannot be generated, such as a provider's API key or a hash.
    Foreign,
    /// Not a secret.
    #[default]
    Plain,
}

impl Role {
    pub(crate) fn of(name: &str) -> Self {
        let name = normalize(name);
        let has = |words: &[&str]| words.iter().any(|it| name.contains(it));
        let role = match () {
            () if ends_with(&name, KEYS) => Self::Key,
            () if ends_with(&name, PASSWORDS) => Self::Login,
            () if name.ends_with("TOKEN") && has(OWN) => Self::Login,
            () if name.ends_with("KEY") && has(OWN) => Self::Key,
            // An access key is a user name.
            () if ends_with(&name, &["ACCESS_KEY", "PUBLIC_KEY"]) => return Self::Plain,
            () if ends_with(&name, &["TOKEN", "_KEY", "APIKEY", "PASSWORD_HASH"]) => Self::Foreign,
            () => return Self::Plain,
        };
        if has(FOREIGN) { Self::Foreign } else { role }
    }
}

pub(crate) fn is_for_backend(name: &str) -> bool {
    BACKENDS.iter().any(|it| normalize(name).contains(it))
}

pub(super) fn is_identifier(name: &str) -> bool {
    ends_with(&normalize(name), IDENTIFIERS)
}

/// Whether the value of a secret's variable is the secret, rather than a switch, file or URL.
pub(super) fn is_secret_value(name: &str, value: &str) -> bool {
    if value.is_empty() {
        return ends_with(&normalize(name), MANDATORY);
    }
    let is_path = (value.starts_with('/') && !value.ends_with('=')) || value.contains("://");
    !is_path && !SWITCHES.iter().any(|it| it.eq_ignore_ascii_case(value))
}

fn normalize(name: &str) -> String {
    format!("_{}", name.to_ascii_uppercase().replace(['.', '-'], "_"))
}

fn ends_with(name: &str, endings: &[&str]) -> bool {
    endings.iter().any(|it| name.ends_with(it))
}
