//! API keys, tokens, roles and limits.

use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use serde_json::{Value, json};

use crate::fixture::*;

const SECRET: &str = "a-secret-of-thirty-two-bytes-or-more";
const BOB: &str = "X-Api-Key: the-key-of-bob-123\r\n";

fn with_jwt(backend: &Backend, algorithm: &str, key: &str) -> Gateway {
    Gateway::start(&[
        "[auth]\nfailures = { requests = 1000, per = '1s' }",
        &format!("[auth.jwt]\nalgorithm = '{algorithm}'\nkey = '''{key}'''\nissuer = 'i'\naudience = 'a'"),
        KEYS,
        &upstream(&[&backend.address]),
        &route("/", "roles = ['*']"),
        &route("/admin", "roles = ['root', 'admin']"),
    ])
}

fn claims() -> Value {
    json!({ "sub": "eve", "iss": "i", "aud": "a", "exp": get_current_timestamp() + 3600, "roles": ["admin"] })
}

fn bearer(algorithm: Algorithm, secret: &str, claims: &Value) -> String {
    let token =
        encode(&Header::new(algorithm), claims, &EncodingKey::from_secret(secret.as_bytes()).unwrap());
    format!("Authorization: Bearer {}\r\n", token.unwrap())
}

#[test]
fn a_credential_needs_a_role_and_becomes_an_identity() {
    let backend = Backend::echo();
    let gateway = with_jwt(&backend, "HS256", SECRET);
    let token = bearer(Algorithm::HS256, SECRET, &claims());
    for (credential, user, roles) in [(KEY, "key:alice", "admin,staff"), (&token, "jwt:eve", "admin")] {
        assert_eq!(gateway.get("/admin", credential).status(), 200);
        let seen = backend.last();
        let values = ["x-auth-user", "x-auth-roles", "authorization", "x-api-key"].map(|it| seen.header(it));
        assert_eq!(values, [Some(user), Some(roles), None, None]);
    }
    assert_eq!([gateway.get("/", BOB).status(), gateway.get("/admin", BOB).status()], [200, 403]);
    assert_eq!(gateway.get("/", "X-Api-Key: the-key-of-alice-\r\n").status(), 401);
    assert_eq!(gateway.get("/", "").header("www-authenticate"), Some("Bearer"));
}

#[test]
fn a_token_with_any_flaw_is_rejected() {
    let gateway = with_jwt(&Backend::echo(), "HS256", SECRET);
    let now = get_current_timestamp();
    let wrong = json!([
        ["exp", now - 30],
        ["exp", "never"],
        ["nbf", now + 3600],
        ["iss", "other"],
        ["aud", "other"],
        ["sub", "eve "],
        ["sub", "eve\r\nx-auth-roles: root"],
        ["roles", ["guest,admin"]],
    ]);
    for change in wrong.as_array().unwrap() {
        let mut claims = claims();
        claims[change[0].as_str().unwrap()] = change[1].clone();
        assert_eq!(gateway.get("/", &bearer(Algorithm::HS256, SECRET, &claims)).status(), 401, "{change}");
    }
    for missing in ["exp", "iss", "aud", "sub"] {
        let mut claims = claims();
        claims.as_object_mut().unwrap().remove(missing);
        assert_eq!(gateway.get("/", &bearer(Algorithm::HS256, SECRET, &claims)).status(), 401, "{missing}");
    }
    let valid = bearer(Algorithm::HS256, SECRET, &claims());
    // The header is {"alg":"none"}.
    let unsigned =
        format!("Authorization: Bearer eyJhbGciOiJub25lIn0.{}.\r\n", valid.split('.').nth(1).unwrap());
    let other_secret = bearer(Algorithm::HS256, &SECRET.to_uppercase(), &claims());
    for token in [unsigned, other_secret, bearer(Algorithm::HS384, SECRET, &claims())] {
        assert_eq!(gateway.get("/", &token).status(), 401, "{token}");
    }
}

#[test]
fn a_public_key_verifies_but_cannot_sign() {
    let key = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAxCNqUXWEcvjkCZCIPm2EaCuLfPppeHuwo8GzdLvR1TU=\n-----END PUBLIC KEY-----\n";
    // Signed with `openssl pkeyutl`.
    let token = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJldmUiLCJpc3MiOiJpIiwiYXVkIjoiYSIsImV4cCI6OTk5OTk5OTk5OX0.\
        xGBUKd7wbQmPlnPdDHi6AXzt7-4P67LE64cyi5EmatlPkNw06uufygwCizx6ryCulL3ekY14m_DcNFoi5fUBCw";
    let gateway = with_jwt(&Backend::echo(), "EdDSA", key);
    assert_eq!(gateway.get("/", &format!("Authorization: bearer {token}\r\n")).status(), 200);
    assert_eq!(gateway.get("/", &bearer(Algorithm::HS256, key, &claims())).status(), 401);
}

#[test]
fn after_many_failures_a_correct_guess_is_limited_too() {
    let servers = upstream(&[&Backend::echo().address]);
    let file =
        ["[auth]\nfailures = { requests = 2, per = '1d' }", KEYS, &servers, &route("/", "roles = ['*']")];
    let gateway = Gateway::start(&file);
    let guess = "X-Api-Key: a-guess\r\n";
    assert_eq!([(); 5].map(|()| gateway.get("/", "").status()), [401; 5]);
    let statuses = [KEY, KEY, KEY, guess, guess, guess, KEY].map(|key| gateway.get("/", key).status());
    assert_eq!(statuses, [200, 200, 200, 401, 401, 429, 429]);
    gateway.reload(&file);
    assert_eq!(gateway.get("/", KEY).status(), 429);
}

#[test]
fn each_client_has_a_limit_that_a_reload_retains() {
    let routes = route("/", "limit = 'l'") + &route("/my", "limit = 'l'\nroles = ['*']");
    let rest = upstream(&[&Backend::echo().address]) + KEYS + &routes;
    let limit = |burst| format!("[limits.l]\nrequests = 1\nper = '1h'\nburst = {burst}");
    let gateway = Gateway::start(&[&limit(2), &rest]);
    let three = |path, headers| [(); 3].map(|()| gateway.get(path, headers).status());
    for (path, headers) in [("/my", KEY), ("/", ""), ("/", BOB)] {
        assert_eq!(three(path, headers), [200, 200, 429]);
    }
    assert_eq!(three("/", "X-Api-Key: a-guess\r\n"), [429; 3]);
    let limited = gateway.get("/", "X-Forwarded-For: 127.0.0.2\r\n");
    assert!((3000..=3600).contains(&limited.header("retry-after").unwrap().parse::<u32>().unwrap()));
    assert!(gateway.has_metric(r#"gateway_response_seconds_count{route="/my",status="429"} 1"#));

    assert_eq!(gateway.reload(&[&limit(2), &rest]), "reload applied");
    assert_eq!(three("/my", KEY), [429; 3]);
    let invalid = gateway.reload(&[&limit(100), &rest, &route("/new", "limit = 'missing'")]);
    assert!(invalid.starts_with("reload rejected"), "{invalid}");
    assert_eq!(three("/my", KEY), [429; 3]);
    gateway.reload(&[&limit(3), &rest]);
    assert_eq!(three("/my", KEY), [200, 429, 429]);
}

#[test]
fn an_expired_token_is_no_guess_unless_it_is_forged() {
    let gateway = Gateway::start(&[
        "[auth]\nfailures = { requests = 1, per = '1d' }",
        &format!("[auth.jwt]\nalgorithm = 'HS256'\nkey = '{SECRET}'\nissuer = 'i'\naudience = 'a'"),
        &upstream(&[&Backend::echo().address]),
        &route("/", "roles = ['*']"),
    ]);
    let mut expired = claims();
    expired["exp"] = json!(get_current_timestamp() - 60);
    for (secret, afterwards) in [(SECRET, 200), (&SECRET.to_uppercase(), 429)] {
        assert_eq!(gateway.get("/", &bearer(Algorithm::HS256, secret, &expired)).status(), 401);
        assert_eq!(gateway.get("/", &bearer(Algorithm::HS256, SECRET, &claims())).status(), afterwards);
    }
}

#[test]
fn a_correctly_signed_token_is_no_guess() {
    let backend = Backend::echo();
    let gateway = Gateway::start(&[
        "[auth]\nfailures = { requests = 1, per = '1d' }",
        &format!("[auth.jwt]\nalgorithm = 'HS256'\nkey = '{SECRET}'\nissuer = 'i'\naudience = 'a'"),
        "[auth.keys.'zoë']\nkey = 'the-key-of-bob-123'",
        &upstream(&[&backend.address]),
        &route("/", "roles = ['*']"),
        &route("/office", "roles = ['Büro']"),
    ]);
    let get = |path, claim: &str, value| {
        let mut claims = claims();
        claims[claim] = value;
        gateway.get(path, &bearer(Algorithm::HS256, SECRET, &claims))
    };
    for (claim, value) in [
        ("roles", json!(["CN=Sales,OU=Groups"])),
        ("roles", json!("admin")),
        ("sub", json!(7)),
        ("sub", json!("")),
        ("iss", json!("other")),
        ("aud", json!("other")),
        ("exp", json!(null)),
    ] {
        let response = get("/", claim, value);
        assert!(response.status() == 401 && response.body.contains(&format!("`{claim}`")), "{response:?}");
    }
    assert_eq!(get("/", "roles", json!(null)).status(), 200);
    assert_eq!(get("/office", "roles", json!(["Büro"])).status(), 200);
    assert_eq!(get("/", "sub", json!("zoë")).status(), 200);
    assert_eq!(backend.last().header("x-auth-user"), Some("jwt:zoë"));
    assert_eq!(gateway.get("/", BOB).status(), 200);

    // This token fails before its signature is checked.
    let malformed = "Authorization: Bearer AAAA.AAAA.AAAA\r\n";
    assert_eq!([malformed, BOB].map(|credential| gateway.get("/", credential).status()), [401, 429]);
}

#[test]
fn another_letter_case_needs_the_same_roles() {
    let backend = Backend::echo();
    let admin = "roles = ['admin']";
    let gateway = Gateway::start(&[
        KEYS,
        &upstream(&[&backend.address]),
        &route("/", "cache = '1h'"),
        &route("/admin", admin),
        &route("/admin/login", ""),
        &route("/Reports", admin),
        &route("/b%C3%BCros", admin),
        &route("/my", "roles = ['*']"),
        &route("/my/{id}/keys", admin),
        &route("/billing", &format!("{admin}\nhost = 'a.test'\nmethods = ['GET']")),
        &route("/docs", admin),
        &route("/Docs", ""),
    ]);
    let statuses = |path| [KEY, BOB, ""].map(|credential| gateway.get(path, credential).status());
    for path in [
        "/Admin",
        "/%41DMIN/x",
        "/adm%C4%B1n",
        "/admin/LOGIN",
        "/reports",
        "/B%C3%9CRO%C5%BF",
        "/my/7/Keys",
        "/Billing",
        "/DOCS",
    ] {
        assert_eq!(statuses(path), [200, 403, 401], "{path}");
        assert_eq!(backend.last().header("x-auth-user"), Some("key:alice"));
    }
    for path in ["/Administrator", "/admin/login", "/Docs"] {
        assert_eq!(statuses(path), [200; 3], "{path}");
        assert_eq!(backend.last().target(), path);
    }
    assert_eq!(gateway.send("POST", "/Billing", "").status(), 405);
}

#[test]
fn a_preflight_needs_no_token_and_reveals_no_page() {
    let backend =
        Backend::new(|_, _| reply(200, "Access-Control-Allow-Origin: *\r\nX-Page: secret\r\n", "secret"));
    let routes = route("/", "roles = ['*']") + &route("/read", "roles = ['*']\nmethods = ['GET']");
    let gateway = Gateway::start(&[KEYS, &upstream(&[&backend.address]), &routes]);
    let asks = "Origin: https://shop.test\r\nAccess-Control-Request-Method: GET\r\n";
    for path in ["/", "/read"] {
        let response = gateway.send("OPTIONS", path, &format!("{asks}X-Auth-User: forged\r\n"));
        assert_eq!((response.status(), response.header("access-control-allow-origin")), (200, Some("*")));
        assert!(!response.head.contains("secret") && response.body.is_empty(), "{response:?}");
        assert_eq!(backend.last().header("x-auth-user"), None);
    }
    let with_body = format!("{asks}Content-Length: 2\r\n\r\n");
    for (method, headers) in [("GET", asks), ("OPTIONS", ""), ("OPTIONS", &with_body)] {
        assert_eq!(gateway.send(method, "/", headers).status(), 401, "{method} {headers}");
    }
    assert_eq!(gateway.send("OPTIONS", "/read", &asks.replace("GET", "PUT")).status(), 405);
}
