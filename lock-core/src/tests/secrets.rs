use std::io;
use std::sync::mpsc;

use futures_util::FutureExt as _;

use crate::{Login, Secrets};

fn login(password: &str) -> Login {
    Login::new().with_user("app").with_password(password)
}

#[test]
fn only_another_login_is_a_change_and_none_is_shown() {
    let (first, second) = (login("hunter1"), login("hunter2").with_certificate("certificate", "hunter3"));
    let secrets = Secrets::new(first.clone());
    secrets.replace(first.clone());
    assert_eq!(secrets.changed(&first).now_or_never(), None);
    secrets.clone().replace(second.clone());
    assert_eq!(secrets.changed(&first).now_or_never(), Some(second));
    assert!(!format!("{secrets:?}").contains("hunter"));
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_hangs_or_fails_leaves_the_last_login() {
    let (answer, answers) = mpsc::sync_channel(0);
    let secrets = Secrets::new(login("first")).with_reload(move || answers.recv().map_err(io::Error::other)?);
    assert_eq!(secrets.reload().await, login("first"));
    answer.send(Err(io::Error::other("the file is empty"))).unwrap();
    while answer.try_send(Ok(login("second"))).is_err() {
        assert_eq!(secrets.reload().await, login("first"));
    }
    assert_eq!(secrets.changed(&login("first")).await, login("second"));
}

#[tokio::test]
async fn a_fallback_supplies_the_missing_parts_and_reports_their_changes() {
    let own = Secrets::new(Login::new().with_password("own"));
    let fallback = Secrets::new(login("other")).with_reload(|| Ok(login("other").with_authority("new")));
    let (secrets, first) = (own.clone().with_fallback(fallback), login("own"));
    assert_eq!(secrets.current(), first);
    let (second, _) = tokio::join!(secrets.changed(&first), secrets.reload());
    assert_eq!(second, login("own").with_authority("new"));
    let (third, ()) = tokio::join!(secrets.changed(&second), async { own.replace(Login::new()) });
    assert_eq!(third, login("other").with_authority("new"));
}
