//! The frame of every page.

use maud::{DOCTYPE, Markup, html};

use super::style::{FRAGMENT_SCRIPT, STYLE};

/// Returns a complete page.
pub(crate) fn page(title: &str, content: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="robots" content="noindex";
                title { (title) }
                style { (maud::PreEscaped(STYLE)) }
            }
            body {
                main { (content) }
                script { (maud::PreEscaped(FRAGMENT_SCRIPT)) }
            }
        }
    };
    page.into_string()
}
