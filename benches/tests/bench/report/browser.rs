//! Chromium without a window. The tests talk to it through two pipes, in the DevTools protocol, so they need neither a
//! driver nor a port.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

/// The names of the program on the usual systems.
const PROGRAMS: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];

/// A browser with one page.
pub(crate) struct Browser {
    process: Child,
    /// None if the browser is to end.
    requests: Option<ChildStdin>,
    replies: BufReader<ChildStdout>,
    /// The page that requests are for. None until there is one.
    session: Option<String>,
    last_id: u64,
    /// What the page reported since it was opened.
    events: Vec<Value>,
    _profile: TempDir,
}

impl Browser {
    pub(crate) fn start() -> Self {
        let profile = tempfile::tempdir().expect("a directory");
        // The browser reads requests from file 3, and writes replies to file 4.
        let mut process = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#])
            .arg(program())
            .args(["--headless=new", "--remote-debugging-pipe", "--disable-gpu", "--hide-scrollbars"])
            // It opens only our own file, and containers often run it as root, which the sandbox refuses.
            .arg("--no-sandbox")
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a shell runs");
        let (requests, replies) = (process.stdin.take(), process.stdout.take().expect("it is piped"));
        let replies = BufReader::new(replies);
        let mut browser =
            Self { process, requests, replies, session: None, last_id: 0, events: Vec::new(), _profile: profile };
        let page = browser.call("Target.createTarget", &json!({"url": "about:blank"}));
        let page = json!({"targetId": page["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", &page);
        browser.session = Some(session["sessionId"].as_str().expect("it is a string").to_owned());
        for domain in ["Page.enable", "Runtime.enable", "Network.enable", "Log.enable"] {
            browser.call(domain, &json!({}));
        }
        browser
    }

    /// Calls a method of the DevTools protocol.
    pub(crate) fn call(&mut self, method: &str, parameters: &Value) -> Value {
        self.last_id += 1;
        let mut request = json!({"id": self.last_id, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        let requests = self.requests.as_mut().expect("it is open until the browser ends");
        requests.write_all(format!("{request}\0").as_bytes()).expect("Chromium runs");
        loop {
            let message = self.read();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {}", message["error"]);
                return message["result"].clone();
            }
            self.events.push(message);
        }
    }

    fn read(&mut self) -> Value {
        let mut message = Vec::new();
        self.replies.read_until(0, &mut message).expect("the pipe can be read");
        assert_eq!(message.pop(), Some(0), "Chromium ended");
        serde_json::from_slice(&message).expect("a message is JSON")
    }

    /// Opens a page, and waits until it is loaded.
    pub(crate) fn open(&mut self, url: &str) {
        // A URL that differs only behind the # would not load the page again.
        for url in ["about:blank", url] {
            self.events.clear();
            self.call("Page.navigate", &json!({"url": url}));
            while !self.events.iter().any(|event| event["method"] == "Page.loadEventFired") {
                let event = self.read();
                self.events.push(event);
            }
        }
    }

    /// The value of an expression in the page. Waits for a promise.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let parameters = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        let result = self.call("Runtime.evaluate", &parameters);
        assert!(result["exceptionDetails"].is_null(), "{expression}: {}", result["exceptionDetails"]);
        result["result"]["value"].clone()
    }

    /// Presses a key.
    pub(crate) fn press(&mut self, key: &str) {
        let text = if key == "Enter" { "\r" } else { "" };
        for kind in ["keyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", &json!({"type": kind, "key": key, "code": key, "text": text}));
        }
    }

    /// Sets the width of the window, and the colours that the reader prefers.
    pub(crate) fn resize(&mut self, width: u32, colours: &str) {
        let window = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &window);
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": colours}]});
        self.call("Emulation.setEmulatedMedia", &media);
    }

    /// Every error in the console, and every request except that for the page itself.
    pub(crate) fn complaints(&self) -> Vec<&Value> {
        let is_complaint = |event: &&Value| match event["method"].as_str() {
            Some("Runtime.exceptionThrown" | "Runtime.consoleAPICalled" | "Log.entryAdded") => true,
            Some("Network.requestWillBeSent") => {
                let request = &event["params"];
                let is_data = request["request"]["url"].as_str().is_some_and(|url| url.starts_with("data:"));
                request["type"] != "Document" && !is_data
            }
            _ => false,
        };
        self.events.iter().filter(is_complaint).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium ends when its pipe is closed.
        self.requests = None;
        let _ = self.process.wait();
    }
}

fn program() -> String {
    let runs = |program: &&&str| Command::new(program).arg("--version").output().is_ok();
    std::env::var("HASP_CHROMIUM")
        .ok()
        .or_else(|| PROGRAMS.iter().find(runs).map(|program| (*program).to_owned()))
        .expect("these tests need Chromium or Chrome; install it, or set HASP_CHROMIUM to the program")
}
