//! The pages in Chromium: layout, printing, and the explorer under mouse and keyboard input.

use serde_json::json;

use crate::chromium::Chromium;
use crate::samples::{self, failover};

/// Lists the labels that leave their diagram or overlap another, as the browser laid them out.
const BAD_LABELS: &str = "[...document.querySelectorAll('svg')].flatMap(svg => {
    const { width, height } = svg.viewBox.baseVal;
    const labels = [...svg.querySelectorAll('text')].map(text => [text.getBBox(), text]);
    const before = (a, b) => a.x + a.width <= b.x || a.y + a.height <= b.y;
    return labels
        .filter(([a]) => a.x < 0 || a.y < 0 || a.x + a.width > width || a.y + a.height > height
            || labels.some(([b]) => a !== b && !before(a, b) && !before(b, a)))
        .map(([, text]) => text.textContent);
})";

/// The steps share one browser, because starting it costs more than they do.
#[test]
fn pages_work_offline_in_a_browser() {
    let mut browser = Chromium::start();
    a_faulty_page_is_caught(&mut browser);
    the_explorer_responds_to_input(&mut browser);
    pages_are_legible_and_short(&mut browser);
    browser.call("Emulation.setScriptExecutionDisabled", json!({ "value": true }));
    browser.open(&failover(false, &[]).file("report.html"));
    assert_eq!(browser.text("#controls"), "");
    let page = browser.text("body");
    for part in ["50 of 120", "What prevents it", "two leaders for 1.89 s", "epoch 2", "50 lost"] {
        assert!(page.contains(part), "without JavaScript, {part} is not in {page}");
    }
    assert_eq!(browser.incidents, [""; 0]);
}

fn a_faulty_page_is_caught(browser: &mut Chromium) {
    browser.open(
        "<img src='http://127.0.0.1:9/'><script>missing()</script><svg viewBox='0 0 99 99'>\
         <text y=30>a</text><text y=33>b</text><text x=97 y=60>c</text><text y=90>d</text></svg>",
    );
    assert_eq!(browser.eval(BAD_LABELS), json!(["a", "b", "c"]));
    let incidents = std::mem::take(&mut browser.incidents);
    assert!(incidents.contains(&"http://127.0.0.1:9/".into()), "{incidents:?}");
    assert!(incidents.concat().contains("missing is not defined"), "{incidents:?}");
}

/// Returns the number of visible operations, and the start and length of the visible time.
fn view(browser: &mut Chromium) -> (f64, f64, f64) {
    let numbers: Vec<f64> = browser.text("#status").split(' ').flat_map(str::parse).collect();
    (numbers[0], numbers[1], numbers[2] - numbers[1])
}

fn the_explorer_responds_to_input(browser: &mut Chromium) {
    browser.open(&samples::hostile().file("report.html"));
    let whole @ (count, _, length) = view(browser);
    assert_eq!(count, 10.0);

    // The stale read is in the last row, at 3 s. The plot starts 100 pixels from the left.
    let [left, top, width, height] = browser.locate("#chart");
    let x = left + 100.0 + (width - 100.0) * 3.005 / length;
    let y = top + height - 10.0;
    browser.mouse("mouseMoved", x, y);
    assert!(browser.text("#tooltip").contains("operation: read → </script><img"));

    browser.click("#chart");
    browser.mouse("mouseWheel", x, y);
    let zoomed = view(browser);
    assert!((zoomed.2 - length / 2.0).abs() < 0.01 && zoomed.0 == 2.0, "{zoomed:?}");
    for (kind, x) in [("mousePressed", x - 400.0), ("mouseMoved", x), ("mouseReleased", x)] {
        browser.mouse(kind, x, y);
    }
    let panned = view(browser);
    assert!(panned.1 < zoomed.1 - 0.5 && (panned.2 - zoomed.2).abs() < 0.01, "{panned:?}");

    for (filter, expected) in [("#key", 3.0), ("#process", 8.0), ("#node", 1.0)] {
        browser.click("#reset");
        assert_eq!(view(browser), whole);
        browser.next_option(filter);
        assert_eq!(view(browser).0, expected, "{filter}");
    }
    browser.click("[data-finding]");
    assert_eq!(view(browser).0, 3.0);
    assert!(browser.text("#operations").contains("T3: read → </script><img"));
    assert_eq!(browser.eval("document.querySelectorAll('img, a').length"), 0);
}

fn pages_are_legible_and_short(browser: &mut Chromium) {
    let runs = [failover(false, &[]), failover(true, &[]), samples::crowded(), samples::hostile()];
    for run in runs {
        browser.open(&run.file("report.html"));
        let title = browser.text("h1");
        assert_eq!(browser.eval(BAD_LABELS), json!([]), "{title}");
        let pages = browser.printed_pages();
        assert!((1..=5).contains(&pages), "{title}: {pages} pages");
    }
}
