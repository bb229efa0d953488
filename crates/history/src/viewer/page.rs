//! Renders a history as a self-contained HTML file.

use crate::viewer::history::{History, HistoryError};
use crate::viewer::story::Story;

const HTML: &str = include_str!("../../page/index.html");
const STYLE: &str = include_str!("../../page/style.css");
/// Concatenated in this order, these files form the page's single script.
const SCRIPTS: &[&str] = &[
    include_str!("../../page/model.js"),
    include_str!("../../page/canvas.js"),
    include_str!("../../page/arrows.js"),
    include_str!("../../page/panel.js"),
    include_str!("../../page/promises.js"),
    include_str!("../../page/story.js"),
    include_str!("../../page/export.js"),
    include_str!("../../page/main.js"),
];

impl History {
    /// The history as one HTML file that needs no server and no network.
    ///
    /// # Errors
    /// Never in practice: see [`History::json`].
    pub fn page(&self) -> Result<String, HistoryError> {
        self.page_with(&Story::default())
    }

    /// Like [`History::page`], but the page opens with `story`, a short account of the failure.
    ///
    /// # Errors
    /// Never in practice: see [`History::json`].
    pub fn page_with(&self, story: &Story) -> Result<String, HistoryError> {
        // Escape `<`, so that no string can close the enclosing `<script>` element or open another.
        let data = self.json()?.replace('<', "\\u003c");
        let story = serde_json::to_string(story)?
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('"', "&quot;");
        let title = self.title.replace('&', "&amp;").replace('<', "&lt;");
        Ok(fill(&[
            ("title", &title),
            ("style", STYLE),
            ("script", &SCRIPTS.concat()),
            ("data", &data),
            ("story", &story),
        ]))
    }
}

/// Replaces each `{{name}}` in the template. Uses one pass, so placeholders in the inserted values stay as they are.
fn fill(values: &[(&str, &str)]) -> String {
    let mut page = String::with_capacity(HTML.len() + values.iter().map(|(_, value)| value.len()).sum::<usize>());
    let mut rest = HTML;
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}").unwrap_or((after, ""));
        page.push_str(before);
        page.push_str(values.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value));
        rest = after;
    }

    page.push_str(rest);
    page
}
