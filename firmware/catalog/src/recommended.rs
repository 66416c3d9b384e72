//! The applications that Bramble recommends, in its own words. Stores describe them in theirs.

use bramble_api_types::apps::Recommendation;

use crate::store::short_name;

const PHOTOS: &str = "Photos and media";
const FILES: &str = "Files and documents";
const PASSWORDS: &str = "Passwords and network";
const HOUSEHOLD: &str = "Household";
const TOOLS: &str = "Tools";

struct Recommended {
    /// The short names of its entries, without hyphens. They differ between stores.
    names: &'static [&'static str],
    purpose: &'static str,
    summary: &'static str,
    /// The everyday words that people search for.
    keywords: &'static str,
    first_steps: &'static [&'static str],
}

const ALL: &[Recommended] = &[
    Recommended {
        names: &["immich"],
        purpose: PHOTOS,
        summary: "Back up your phone's photos and videos, and share albums.",
        keywords: "photo pictures camera gallery album phone backup",
        first_steps: &[
            "Open it, and create the administrator's account.",
            "Install the Immich app on your phone, enter this application's address, and turn on its backup.",
        ],
    },
    Recommended {
        names: &["jellyfin"],
        purpose: PHOTOS,
        summary: "Stream your films, series and music to any screen.",
        keywords: "movies films video tv television streaming media server",
        first_steps: &[
            "Open it, and follow its setup wizard.",
            "Add a library for each directory with films, series or music.",
        ],
    },
    Recommended {
        names: &["navidrome"],
        purpose: PHOTOS,
        summary: "Listen to your music collection from any device.",
        keywords: "music songs albums audio streaming player",
        first_steps: &[
            "Open it, and create the administrator's account.",
            "Put your music into its music directory. Navidrome finds new files automatically.",
        ],
    },
    Recommended {
        names: &["audiobookshelf"],
        purpose: PHOTOS,
        summary: "Keep audiobooks and podcasts, and resume them on any device.",
        keywords: "audiobooks podcasts books listening",
        first_steps: &[
            "Open it, and create the administrator's account.",
            "Add a library for your audiobooks or podcasts.",
        ],
    },
    Recommended {
        names: &["qbittorrent"],
        purpose: PHOTOS,
        summary: "Download files with BitTorrent.",
        keywords: "downloads downloader torrents",
        first_steps: &[
            "Look for its temporary password in the logs, and sign in as `admin`.",
            "Set your own password in its options, because the temporary one changes at every start.",
        ],
    },
    Recommended {
        names: &["nextcloud"],
        purpose: FILES,
        summary: "Share files, calendars and contacts with your household.",
        keywords: "files cloud drive storage sharing sync calendar contacts",
        first_steps: &[
            "Open it. Create the administrator's account if it asks for one, or else use the sign-in details.",
            "Install the Nextcloud client on your computers and phones, and enter this application's address.",
        ],
    },
    Recommended {
        names: &["syncthing"],
        purpose: FILES,
        summary: "Keep files identical on your computers and phones.",
        keywords: "sync synchronize files folders",
        first_steps: &[
            "Open it, and set a user name and password in its settings. Until then, anyone on your network can control it.",
            "Add your other devices, and choose what to share with them.",
        ],
    },
    Recommended {
        names: &["paperlessngx"],
        purpose: FILES,
        summary: "Scan paper documents, and find them by their text.",
        keywords: "documents scans scanner paper pdf archive invoices ocr",
        first_steps: &[
            "Open it, and sign in with the sign-in details.",
            "Upload a scan or a PDF file.",
        ],
    },
    Recommended {
        names: &["memos"],
        purpose: FILES,
        summary: "Write quick notes, and find them again.",
        keywords: "notes notebook journal diary",
        first_steps: &["Open it, and create the administrator's account."],
    },
    Recommended {
        names: &["vaultwarden"],
        purpose: PASSWORDS,
        summary: "Keep your passwords in a vault that works with Bitwarden's apps.",
        keywords: "passwords password manager vault bitwarden",
        first_steps: &[
            "Turn on Local HTTPS under Settings. Vaultwarden does not work over plain HTTP.",
            "Open it with `https://`, and create your account.",
            "In Bitwarden's apps, choose a self-hosted server, and enter that address.",
        ],
    },
    Recommended {
        names: &["adguardhome"],
        purpose: PASSWORDS,
        summary: "Block ads and trackers on every device in your home.",
        keywords: "ads adblock ad blocker blocking dns trackers parental",
        first_steps: &[
            "Open it, and follow its setup wizard.",
            "In your router, enter the cluster's floating IP as the DNS server. The application must publish port 53.",
        ],
    },
    Recommended {
        names: &["pihole"],
        purpose: PASSWORDS,
        summary: "Block ads with a DNS server, and see what your devices look up.",
        keywords: "ads adblock ad blocker blocking dns trackers",
        first_steps: &[
            "Open it, and sign in with the password from the sign-in details.",
            "In your router, enter the cluster's floating IP as the DNS server. The application must publish port 53.",
        ],
    },
    Recommended {
        names: &["uptimekuma"],
        purpose: PASSWORDS,
        summary: "Get a message when a website or device stops responding.",
        keywords: "monitoring monitor uptime status alerts",
        first_steps: &[
            "Open it, and create the administrator's account.",
            "Add a monitor, and choose how it notifies you.",
        ],
    },
    Recommended {
        names: &["homeassistant"],
        purpose: HOUSEHOLD,
        summary: "Control and automate lights, heating and sensors.",
        keywords: "smart home automation lights heating sensors zigbee",
        first_steps: &[
            "Open port 8123 of the node that runs it, and create your account.",
            "Home Assistant refuses requests to its name until it trusts the proxy. In its `configuration.yaml`, under `http:`, set `use_x_forwarded_for: true`, and set `trusted_proxies` to the proxy source that `bramble ingress ls` shows. Then restart it.",
        ],
    },
    Recommended {
        names: &["nodered"],
        purpose: HOUSEHOLD,
        summary: "Connect devices and services with visual flows.",
        keywords: "automation flows smart home mqtt",
        first_steps: &[
            "Open it to reach the editor. Anyone on your network can use the editor until you set `adminAuth` in its `settings.js`.",
        ],
    },
    Recommended {
        names: &["mealie"],
        purpose: HOUSEHOLD,
        summary: "Collect recipes, plan meals and make shopping lists.",
        keywords: "recipes cooking cookbook meals food shopping",
        first_steps: &[
            "Open it, and sign in with the default account that its sign-in page shows.",
            "Change that account's email address and password.",
        ],
    },
    Recommended {
        names: &["actualbudget", "actualserver"],
        purpose: HOUSEHOLD,
        summary: "Plan a budget, and track your spending.",
        keywords: "budget money finance expenses spending",
        first_steps: &[
            "Turn on Local HTTPS under Settings. Actual Budget does not work over plain HTTP.",
            "Open it with `https://`, and choose a password.",
        ],
    },
    Recommended {
        names: &["freshrss"],
        purpose: HOUSEHOLD,
        summary: "Read news sites and blogs in one place.",
        keywords: "news rss feeds reader blogs",
        first_steps: &["Open it, and follow its setup wizard. SQLite needs no other database."],
    },
    Recommended {
        names: &["gitea"],
        purpose: TOOLS,
        summary: "Host Git repositories, with issues and pull requests.",
        keywords: "git code repositories source",
        first_steps: &[
            "Open it, and confirm its initial configuration.",
            "Register an account. The first account becomes the administrator.",
        ],
    },
    Recommended {
        names: &["ntfysh", "ntfy"],
        purpose: TOOLS,
        summary: "Send notifications to your phone from scripts and other applications.",
        keywords: "notifications push alerts messages",
        first_steps: &[
            "Install the ntfy app on your phone, and subscribe to a topic at this application's address.",
            "To get Bramble's own alerts there, add that topic under Settings, in Notifications.",
        ],
    },
];

/// The recommendation for the entry with this ID, in any store.
pub fn recommendation(id: &str) -> Option<Recommendation> {
    let position = position(id)?;
    let Recommended { purpose, summary, first_steps, .. } = ALL[position];
    Some(Recommendation {
        position,
        purpose: purpose.to_owned(),
        summary: summary.to_owned(),
        first_steps: first_steps.iter().map(|step| (*step).to_owned()).collect(),
    })
}

/// The keywords of the entry with this ID; empty unless it is recommended.
pub(crate) fn keywords(id: &str) -> &'static str {
    position(id).map_or("", |position| ALL[position].keywords)
}

pub(crate) fn position(id: &str) -> Option<usize> {
    let name = short_name(id).replace('-', "");
    ALL.iter().position(|application| application.names.contains(&name.as_str()))
}
