//! `hasp` on a real API server. Each command names its kubeconfig.

use std::fs;
use std::sync::LazyLock;

use lock_testkit::{KubernetesCluster, TempFolder};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::program::{Outcome, Running, hasp, outcome, run, status};

static CLUSTER: LazyLock<KubernetesCluster> = LazyLock::new(|| KubernetesCluster::start().unwrap());

fn store(namespace: &str) -> String {
    format!("kubernetes:{namespace}?kubeconfig={}", CLUSTER.kubeconfig().display())
}

/// Saves the administrator's kubeconfig with these fields of the cluster, and returns its store.
fn store_with(directory: &TempFolder, fields: &Value) -> String {
    let mut kubeconfig: Value = fs::read_to_string(CLUSTER.kubeconfig()).unwrap().parse().unwrap();
    kubeconfig["clusters"][0]["cluster"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let file = directory.path().join("kubeconfig");
    fs::write(&file, kubeconfig.to_string()).unwrap();
    format!("kubernetes:{}?kubeconfig={}", CLUSTER.new_namespace().unwrap(), file.display())
}

#[test]
fn a_command_runs_under_the_lock_with_its_token_and_once_for_each_id() {
    let store = store(&CLUSTER.new_namespace().unwrap());
    let script = r#"echo "$HASP_FENCING_TOKEN"; "$0" status --json a/b"#;
    let ran = outcome(hasp(&store, "run a/b -- sh -c").args([script, crate::program::HASP]));
    assert_eq!((ran.code, &*ran.messages), (0, ""));
    let (token, seen) = ran.output.split_once('\n').unwrap();
    assert_eq!(seen.parse::<Value>().unwrap()["fencing_token"].to_string(), token);
    assert_eq!(status(&store, "a/b")["held"], false);

    let outputs =
        ["1", "1", "2"].map(|id| run(&store, &format!("run --at-most-once {id} --keep 1h job -- echo ran")).output);
    assert_eq!(outputs, ["ran\n", "", "ran\n"]);
}

#[test]
fn a_watch_shows_each_holder_and_unlock_ends_one() {
    let store = store(&CLUSTER.new_namespace().unwrap());
    let mut watch = Running::start(&mut hasp(&store, "status --watch leader"));
    assert!(watch.line().ends_with("leader: free"));
    let (holder, _input) = Running::hold(&store, "--ttl 9s --label web-1 leader");
    let (line, token) = (watch.line(), &status(&store, "leader")["fencing_token"]);
    assert!(line.contains("leader: held by web-1") && line.ends_with(&format!(", token {token}")), "{line}");
    assert_eq!(run(&store, "unlock --force --yes leader").code, 0);
    assert!(watch.line().ends_with("leader: free"));
    assert_eq!(holder.end().code, 76);
    watch.signal(Signal::SIGINT);
    assert_eq!(watch.end().code, 0);
}

#[test]
fn the_doctor_names_each_missing_verb_and_the_role() {
    let (namespace, directory) = (CLUSTER.new_namespace().unwrap(), TempFolder::new("hasp-kubeconfig-").unwrap());
    let findings = |verbs: &[&str]| {
        let rules = json!([{ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs }]);
        let token = CLUSTER.new_account(&namespace, &verbs.join("-"), &rules).unwrap();
        let kubeconfig = directory.path().join("kubeconfig");
        fs::write(&kubeconfig, CLUSTER.kubeconfig_text(&CLUSTER.servers()[0].url(), &json!({ "token": token })))
            .unwrap();
        let checked = outcome(hasp(&format!("kubernetes:{namespace}"), "doctor --json").env("KUBECONFIG", kubeconfig));
        let mut findings = checked.output.parse::<Value>().expect(&checked.messages)["findings"].take();
        findings.as_array_mut().unwrap().retain(|finding| finding["check"] == "rights");
        (checked.code, findings)
    };
    let (code, all) = findings(&["get", "create", "update", "delete", "list", "watch"]);
    assert_eq!((code, &all[0]["level"], all.get(1)), (0, &json!("ok"), None));
    let (code, some) = findings(&["get", "update", "delete", "list"]);
    let found = [0, 1].map(|at| format!("{} {}", some[at]["level"], some[at]["found"]));
    assert_eq!(found, [r#""danger" "no `create` on all Leases""#, r#""note" "no `watch` on all Leases""#]);
    assert!(code == 1 && some[0]["fix"].as_str().unwrap().contains(r#""kind": "Role""#), "{some}");
}

/// The token has no life left, so the plug-in runs for each request. It ends long before it closes its output, and so
/// before its client waits for it.
#[test]
fn the_supervisor_leaves_a_login_plug_in_to_its_client() {
    let (namespace, directory) = (CLUSTER.new_namespace().unwrap(), TempFolder::new("hasp-kubeconfig-").unwrap());
    let [kubeconfig, logins] = ["kubeconfig", "logins"].map(|name| directory.path().join(name));
    let credential = json!({ "status": { "token": CLUSTER.token(), "expirationTimestamp": "2001-01-01T00:00:00Z" } });
    let script = format!(r#"echo '{credential}'; echo >>"$0"; sleep 0.05 &"#);
    let exec =
        json!({ "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script, logins] });
    fs::write(&kubeconfig, CLUSTER.kubeconfig_text(&CLUSTER.servers()[0].url(), &json!({ "exec": exec }))).unwrap();
    // A file that does not exist is left out, as kubectl does.
    let paths = format!("{}/none:{}", directory.path().display(), kubeconfig.display());

    let until_renewed = r#": >"$0"; until [ "$(wc -l <"$0")" -ge 2 ]; do sleep 0.1; done"#;
    let mut command = hasp(&format!("kubernetes:{namespace}"), "run --verbose --ttl 9s a -- sh -c");
    let ran = outcome(command.arg(until_renewed).arg(logins).env("KUBECONFIG", paths));
    assert!(ran.code == 0 && !ran.messages.contains("login"), "{ran:?}");
}

#[test]
fn a_mistake_gets_one_line_and_its_exit_code() {
    for (store, code, part) in [
        (store("missing"), 69, "the namespace `missing` does not exist"),
        (store("Shop"), 64, "is not a valid namespace"),
        (store(""), 64, "names no namespace"),
        (store("//user:hunter2@host"), 64, "has more than a namespace"),
        (store("default") + "&context=other", 64, "has no context `other`"),
        (store("default") + "&prefix=a", 64, "unknown parameter `prefix`"),
        ("kubernetes:default?kubeconfig=/dev/null/config".to_owned(), 64, "cannot read the kubeconfig"),
    ] {
        let Outcome { code: ended, messages, .. } = run(&store, "status a");
        assert!(ended == code && messages.contains(part) && messages.lines().count() == 1, "{store}: {messages}");
        assert!(!messages.contains("hunter2"), "{messages}");
    }
}

#[test]
fn an_agent_can_rely_on_the_time_of_its_detached_lock() {
    let namespace = CLUSTER.new_namespace().unwrap();
    let store = store(&namespace);
    let token = run(&store, "hold --detach 1h deploy").output.trim().to_owned();
    assert_eq!(status(&store, "deploy")["fencing_token_text"], token);
    let check = |store: &str| run(store, &format!("check deploy --token {token} --for 40m")).code;
    assert_eq!([check(&store), check(&format!("{store}&clock-margin=20m"))], [0, 76]);

    assert_eq!(run(&store, "run --min-hold 1h job -- true").code, 0);
    let needs_no_margin = ["deploy", "job"].map(|name| {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}");
        CLUSTER.call("GET", &path, None).unwrap()["metadata"]["annotations"].to_string().contains(" released")
    });
    assert_eq!(needs_no_margin, [false, true]);
    assert_eq!([run(&store, &format!("release deploy --token {token}")).code, check(&store)], [0, 76]);
}

#[test]
fn a_plug_in_has_the_connect_timeout_only_if_that_is_set() {
    let directory = TempFolder::new("hasp-kubeconfig-").unwrap();
    let start = |name: &str, script: &str, options: &str| {
        let (file, user) =
            (directory.path().join(name), json!({ "exec": { "command": "sh", "args": ["-c", script] } }));
        fs::write(&file, CLUSTER.kubeconfig_text(&CLUSTER.servers()[0].url(), &user)).unwrap();
        let mut command = hasp("kubernetes:default", &format!("status a{options}"));
        Running::start(
            command.env("KUBECONFIG", file).env_remove("HASP_CONNECT_LIMIT").env_remove("HASP_REQUEST_LIMIT"),
        )
    };
    let started = [start("slow", "sleep 5.5; exit 3", ""), start("hangs", "exec sleep 600", " --connect-limit 5s")];
    let [slow, hangs] = started.map(|running| running.end().messages);
    assert!(slow.contains("exit status: 3") && hangs.contains("took more than 5s"), "{slow}{hangs}");
}

#[test]
fn no_proxy_exempts_from_the_proxy_of_the_environment_and_from_that_of_the_kubeconfig() {
    let (directory, server) = (TempFolder::new("hasp-kubeconfig-").unwrap(), &CLUSTER.servers()[0]);
    // A client that chooses this proxy fails at once.
    let proxy_url = "ftp://127.0.0.1";
    // This address leads to the same server, but is not a loopback address.
    let remote = json!({ "server": server.url().replace("127.0.0.1", "0.0.0.0"), "tls-server-name": "127.0.0.1" });
    for (cluster, exempt, is_direct) in [
        (&remote, "other.test", false),
        (&remote, "<local>, 0.0.0.0/8,", true),
        (&remote, "localhost,*", true),
        (&json!({}), "localhost,", true),
        (&json!({ "proxy-url": proxy_url }), "127.0.0.1", true),
        (&json!({ "proxy-url": proxy_url }), "other.test", false),
    ] {
        let mut command = hasp(&store_with(&directory, cluster), "run -n a -- true");
        let ran = outcome(command.env("HTTPS_PROXY", proxy_url).env("NO_PROXY", "").env("no_proxy", exempt));
        assert_eq!((ran.code == 0, ran.messages.contains("URL of the proxy")), (is_direct, !is_direct), "{ran:?}");
    }
}

#[test]
fn a_login_that_others_can_read_gets_one_warning_also_with_quiet() {
    let directory = TempFolder::new("hasp-kubeconfig-").unwrap();
    let plain = format!("http://{}", CLUSTER.servers()[0].plain_addr());
    for (cluster, part) in [
        (json!({ "insecure-skip-tls-verify": true }), "`insecure-skip-tls-verify`"),
        (json!({ "server": plain, "insecure-skip-tls-verify": true }), "without TLS"),
    ] {
        let Outcome { code, messages, .. } = run(&store_with(&directory, &cluster), "run -q a -- true");
        assert!(code == 0 && messages.contains(part) && messages.lines().count() == 1, "{part}: {messages}");
        assert!(!messages.contains(CLUSTER.token()), "{messages}");
    }
}

#[test]
fn a_service_with_the_same_url_takes_turns_with_hasp() {
    crate::service::take_turns(&store(&CLUSTER.new_namespace().unwrap()));
}

#[test]
fn the_ca_may_be_the_certificate_of_the_server_itself() {
    let kubeconfig = CLUSTER.kubeconfig().with_file_name("pinned");
    let text = fs::read_to_string(CLUSTER.kubeconfig()).unwrap();
    fs::write(&kubeconfig, text.replace("authority.crt", "server.crt")).unwrap();
    let store = format!("kubernetes:{}?kubeconfig={}", CLUSTER.new_namespace().unwrap(), kubeconfig.display());
    let ended = run(&store, "run job -- true");
    assert_eq!(ended.code, 0, "{ended:?}");
}
