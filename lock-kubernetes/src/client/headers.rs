//! The headers with a user's token, and with the identity that it acts as.
//!
//! kube can add them too, but refuses text that is not ASCII. kubectl sends it as UTF-8, and so does this file.

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};
use kube::config::AuthInfo;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::problem::Problem;

/// A key of `as-user-extra` becomes a part of a header's name, so `%` and what a name cannot contain are escaped.
const ESCAPED_IN_KEY: AsciiSet = {
    let mut set = CONTROLS.add(b'%');
    let mut delimiters: &[u8] = br#" "(),/:;<=>?@[\]{}"#;
    while let [delimiter, rest @ ..] = delimiters {
        set = set.add(*delimiter);
        delimiters = rest;
    }
    set
};

pub(super) fn of_user(user: &AuthInfo, token: Option<&str>) -> Result<HeaderMap, Problem> {
    let mut headers = HeaderMap::new();
    if let Some(token) = token {
        let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())
            .map_err(|_| Problem::failed_login("its token contains a control character"))?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    let mut add = |field: &str, header: &str, values: &[String]| {
        let name = HeaderName::try_from(header).map_err(Problem::unusable)?;
        for value in values {
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|_| Problem::unusable(format!("`{field}` contains a control character")))?;
            headers.append(&name, value);
        }
        Ok::<_, Problem>(())
    };
    add("as", "impersonate-user", user.impersonate.as_slice())?;
    add("as-uid", "impersonate-uid", user.impersonate_uid.as_slice())?;
    add("as-groups", "impersonate-group", user.impersonate_groups.as_deref().unwrap_or_default())?;
    for (key, values) in user.impersonate_user_extra.iter().flatten() {
        add("as-user-extra", &format!("impersonate-extra-{}", utf8_percent_encode(key, &ESCAPED_IN_KEY)), values)?;
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_field_becomes_its_header() {
        let user =
            json!({ "as": "ä", "as-uid": "1", "as-groups": ["a", "b"], "as-user-extra": { "a.b+%/ü": ["c", "d"] } });
        let headers = of_user(&serde_json::from_value(user).unwrap(), Some("ö")).unwrap();
        let lines =
            headers.iter().map(|(name, value)| format!("{name}: {}", str::from_utf8(value.as_bytes()).unwrap()));
        let expected = [
            "authorization: Bearer ö",
            "impersonate-user: ä",
            "impersonate-uid: 1",
            "impersonate-group: a",
            "impersonate-group: b",
            "impersonate-extra-a.b+%25%2f%c3%bc: c",
            "impersonate-extra-a.b+%25%2f%c3%bc: d",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
        assert!(headers[AUTHORIZATION].is_sensitive());
    }

    #[test]
    fn a_key_keeps_exactly_the_characters_of_a_header_name() {
        for key in (0..128).map(|byte| char::from(byte).to_string()).filter(|key| key != "%") {
            let is_kept = utf8_percent_encode(&key, &ESCAPED_IN_KEY).to_string() == key;
            assert_eq!(is_kept, HeaderName::try_from(&key).is_ok(), "{key:?}");
        }
    }
}
