//! Drives headless Chromium through the DevTools protocol, over a pipe.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Once;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

const INSTALL: &str = r#"
    command -v chromium >/dev/null || {
        [ "$(id -u)" = 0 ] || sudo="sudo -n"
        $sudo apt-get update -qq
        $sudo apt-get -o DPkg::Lock::Timeout=600 install -qy --no-install-recommends \
            chromium fonts-dejavu-core
    } </dev/null >&2
"#;

/// Chromium reads commands from descriptor 3 and answers on 4. No host name resolves.
const START: &str = r#"
    exec timeout 900 chromium --headless --no-sandbox --disable-gpu --disable-dev-shm-usage \
        --no-first-run --disable-background-networking --disable-component-update \
        --host-resolver-rules='MAP * ~NOTFOUND' --window-size=1200,1000 --remote-debugging-pipe \
        --user-data-dir="$0/profile" about:blank 3<&0 4>&1 >/dev/null 2>"$0/stderr"
"#;

/// A browser with one tab.
pub(crate) struct Chromium {
    process: Child,
    replies: BufReader<ChildStdout>,
    dir: tempfile::TempDir,
    session: Option<Value>,
    /// Whether the tab has left its blank page, which may report its own load at any time.
    navigated: bool,
    loaded: bool,
    /// The network requests, script errors and policy violations so far.
    pub(crate) incidents: Vec<String>,
}

impl Chromium {
    /// Starts the browser, after installing it if necessary.
    pub(crate) fn start() -> Self {
        // The program exists before its installation is complete, so other tests have to wait.
        static INSTALLED: Once = Once::new();
        INSTALLED.call_once(|| {
            assert!(Command::new("sh").args(["-c", INSTALL]).status().unwrap().success());
        });
        let dir = tempfile::tempdir().unwrap();
        let mut process = Command::new("sh")
            .args(["-c", START])
            .arg(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let replies = BufReader::new(process.stdout.take().unwrap());
        let mut browser = Self {
            process,
            replies,
            dir,
            session: None,
            navigated: false,
            loaded: false,
            incidents: vec![],
        };
        let mut target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        target["flatten"] = true.into();
        browser.session = Some(browser.call("Target.attachToTarget", target)["sessionId"].take());
        for domain in ["Page", "Network", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Sends a command and returns its result.
    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        let mut command = json!({ "id": 1, "method": method, "params": params });
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        self.process.stdin.as_ref().unwrap().write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let mut message = self.receive();
            if message["id"] == 1 {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    fn receive(&mut self) -> Value {
        let mut bytes = Vec::new();
        self.replies.read_until(0, &mut bytes).unwrap();
        let stderr = || std::fs::read_to_string(self.dir.path().join("stderr"));
        assert_eq!(bytes.pop(), Some(0), "Chromium exited: {:?}", stderr());
        let message: Value = serde_json::from_slice(&bytes).unwrap();
        let url = message["params"]["request"]["url"].as_str().unwrap_or_default();
        let is_page = url.starts_with("file:") && message["params"]["type"] == "Document";
        match message["method"].as_str().unwrap_or_default() {
            "Page.frameNavigated" => {
                self.navigated |= message["params"]["frame"]["url"] != "about:blank"
            }
            "Page.loadEventFired" => self.loaded = self.navigated,
            "Network.requestWillBeSent" if !is_page && !url.starts_with("data:") => {
                self.incidents.push(url.into())
            }
            "Runtime.exceptionThrown" | "Log.entryAdded" => {
                self.incidents.push(message.to_string())
            }
            "Page.javascriptDialogOpening" => panic!("an injected script ran"),
            _ => {}
        }
        message
    }

    /// Loads a page from a file.
    pub(crate) fn open(&mut self, html: &str) {
        let file = tempfile::NamedTempFile::with_suffix_in(".html", self.dir.path()).unwrap();
        std::fs::write(&file, html).unwrap();
        self.loaded = false;
        self.call("Page.navigate", json!({ "url": format!("file://{}", file.path().display()) }));
        while !self.loaded {
            self.receive();
        }
    }

    /// Evaluates JavaScript in the page, and waits for the result if it is a promise.
    pub(crate) fn eval(&mut self, script: &str) -> Value {
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let mut reply = self.call("Runtime.evaluate", params);
        assert!(reply["exceptionDetails"].is_null(), "{reply}");
        reply["result"]["value"].take()
    }

    pub(crate) fn printed_pages(&mut self) -> usize {
        let pdf = self.call("Page.printToPDF", json!({}));
        let pdf = BASE64_STANDARD.decode(pdf["data"].as_str().unwrap()).unwrap();
        String::from_utf8_lossy(&pdf).matches("/Type /Page\n").count()
    }

    /// Returns the text of an element, or nothing if it is hidden.
    pub(crate) fn text(&mut self, selector: &str) -> String {
        let text = self.eval(&format!(
            "(e => e.checkVisibility() ? e.innerText : '')(document.querySelector('{selector}'))"
        ));
        text.as_str().unwrap().into()
    }

    /// Scrolls an element into view and returns its x, y, width and height.
    pub(crate) fn locate(&mut self, selector: &str) -> [f64; 4] {
        let element = format!("document.querySelector('{selector}')");
        self.eval(&format!("{element}.scrollIntoView({{ block: 'center' }})"));
        self.next_frame();
        let rect = self.eval(&format!("{element}.getBoundingClientRect().toJSON()"));
        ["x", "y", "width", "height"].map(|field| rect[field].as_f64().unwrap())
    }

    /// Sends a mouse event such as `mouseMoved`. A `mouseWheel` scrolls up.
    pub(crate) fn mouse(&mut self, kind: &str, x: f64, y: f64) {
        let event = json!({
            "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1,
            "deltaX": 0, "deltaY": -250,
        });
        self.call("Input.dispatchMouseEvent", event);
        self.next_frame();
    }

    pub(crate) fn click(&mut self, selector: &str) {
        let [x, y, width, height] = self.locate(selector);
        for kind in ["mousePressed", "mouseReleased"] {
            self.mouse(kind, x + width / 2.0, y + height / 2.0);
        }
    }

    /// Clicks a link and waits for its page to load.
    pub(crate) fn follow(&mut self, selector: &str) {
        self.loaded = false;
        self.eval(&format!("setTimeout(() => document.querySelector('{selector}').click())"));
        while !self.loaded {
            self.receive();
        }
    }

    /// Selects the next option of a drop-down list with the keyboard.
    pub(crate) fn next_option(&mut self, selector: &str) {
        self.eval(&format!("document.querySelector('{selector}').focus()"));
        for kind in ["rawKeyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": "ArrowDown", "windowsVirtualKeyCode": 40 });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    fn next_frame(&mut self) {
        self.eval("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))");
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        if let Some(mut commands) = self.process.stdin.take() {
            let _ = commands.write_all(b"{\"id\":2,\"method\":\"Browser.close\"}\0");
        }
        let _ = self.process.wait();
    }
}
