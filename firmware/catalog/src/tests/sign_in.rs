use bramble_api_types::apps::Login;

use super::{PHOTOS, by_default, convert, entry, setting, single};
use crate::{Facts, logins, passwords};

fn login(id: &str, user: Option<&str>) -> Login {
    Login { id: id.to_owned(), user: user.map(str::to_owned) }
}

#[test]
fn a_login_has_the_user_name_beside_it_and_leaves_out_databases_and_keys() {
    let variables = "APP_ADMIN_USER: demo, APP_ADMIN_PASSWORD: first, APP_DBUSER: paper, \
        APP_DBPASS: second, SECRET_KEY: third, WEBPASSWORD: fourth, SMTP_PASSWORD: fifth";
    let text = single(&format!("environment: {{{variables}}}"));
    let answers = setting("APP_ADMIN_PASSWORD", "it's $5 #1");
    let stack = convert(&text, &answers, &Facts::default()).unwrap();
    let expected = [login("APP_ADMIN_PASSWORD", Some("demo")), login("WEBPASSWORD", None)];
    assert_eq!(logins(&stack.sources), expected);
    assert_eq!(logins(&by_default(PHOTOS).sources), []);
}

#[test]
fn tips_get_the_new_password_only_where_they_name_a_password() {
    let text = single("environment: {USER: admin, PASS: admin}");
    let passwords = passwords(&by_default(&text).sources);
    let correct =
        |tips: &str| entry(&text).correct_tips(tips, &passwords, |id, _| format!("[{id}]"));
    for [tips, expected] in [
        ["Default password: `admin`", "Default password: `[PASS]`"],
        ["The admin PASSWORD is \"admin\".", "The admin PASSWORD is \"[PASS]\"."],
        [
            "| User | Password |\n|-|-|\n| `admin` | `admin` |\n\n| admin | admin |",
            "| User | Password |\n|-|-|\n| `admin` | `[PASS]` |\n\n| admin | admin |",
        ],
        ["| Password | admin |\n| User | admin |", "| Password | [PASS] |\n| User | admin |"],
    ] {
        assert_eq!(correct(tips), expected);
    }
    for unchanged in [
        "Default user: `admin`",
        "Change the password at http://app/admin/ as its administrator.",
        "The password of admin is admin.",
    ] {
        assert_eq!(correct(unchanged), unchanged);
    }
}
