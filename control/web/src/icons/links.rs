//! Finds the icons that the head of an HTML page declares. It builds no tree.

use html5gum::{DefaultEmitter, StartTag, Token, Tokenizer};
use pangolin_core::values::sort;

/// Most icons that are read from a page. Generators of icons write about 20.
const LINKS_MAX: usize = 64;
/// The side in pixels that fills a tile on a dense screen.
const SIDE_WANTED: u32 = 128;
/// The usual sides of icons without `sizes`.
const TOUCH_ICON_SIDE: u32 = 180;
const FAVICON_SIDE: u32 = 32;

/// What a page declares.
#[derive(Debug, Default)]
pub(super) struct Declared {
    /// The address of its `<base>`.
    pub(super) base: Option<String>,
    /// The addresses of its icons, the best size first. Those that are declared as SVG are left out.
    pub(super) icons: Vec<String>,
}

struct Tag(StartTag<()>);

struct Link {
    address: String,
    side: u32,
}

pub(super) fn read(html: &str) -> Declared {
    let mut emitter = DefaultEmitter::default();
    // The content of elements such as `script` is text, even if it looks like a tag.
    emitter.naively_switch_states(true);
    let mut base = None;
    let mut links: Vec<Link> = Vec::new();
    for Ok(token) in Tokenizer::new_with_emitter(html, emitter) {
        let Token::StartTag(tag) = token else { continue };
        match tag.name.as_slice() {
            b"body" => break,
            b"base" if base.is_none() => base = Tag(tag).address(),
            b"link" if links.len() < LINKS_MAX => links.extend(Tag(tag).icon()),
            _ => {}
        }
    }
    sort::by_key(&mut links, |link| (link.side < SIDE_WANTED, link.side.abs_diff(SIDE_WANTED)));
    Declared { base, icons: links.into_iter().map(|link| link.address).collect() }
}

impl Tag {
    fn get(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.0.attributes.get(name.as_bytes())?).ok()
    }

    fn address(&self) -> Option<String> {
        Some(self.get("href")?.trim().to_owned())
    }

    fn icon(&self) -> Option<Link> {
        let relations = self.get("rel")?.to_ascii_lowercase();
        let usual_side = relations.split_ascii_whitespace().find_map(|relation| match relation {
            "icon" => Some(FAVICON_SIDE),
            "apple-touch-icon" | "apple-touch-icon-precomposed" => Some(TOUCH_ICON_SIDE),
            _ => None,
        })?;
        let address = self.address().filter(|address| !address.is_empty())?;
        let is_svg = self.get("type").is_some_and(|kind| kind.to_ascii_lowercase().contains("svg"))
            || address.split(['?', '#']).next()?.to_ascii_lowercase().ends_with(".svg");
        let sizes = self.get("sizes").unwrap_or_default().split_ascii_whitespace();
        let side = sizes.filter_map(|size| size.split_once(['x', 'X'])?.0.parse::<u32>().ok()).max();
        (!is_svg).then_some(Link { address, side: side.unwrap_or(usual_side) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn icons_are_found_in_untidy_pages() {
        for (html, expected) in [
            ("<link rel=\"icon\" href=\"/a\">", "/a"),
            ("<LINK HREF = '/a' REL='Shortcut Icon'/>", "/a"),
            ("<link\nrel=icon href=/a/b.png>", "/a/b.png"),
            ("\u{feff}<!doctype html>1 < 2<link crossorigin=x rel=icon title='>' href=a>", "a"),
            ("<link rel=icon href='&#x2F;a?b=1&amp;c=&amp;#47;'>", "/a?b=1&c=&#47;"),
            ("<link rel=icon href=a href=b>", "a"),
            ("<!-- <link rel=icon href=a> --><link rel=icon href=b>", "b"),
            ("<script>'<link rel=icon href=a>'</SCRIPT><link rel=icon href=b>", "b"),
            ("<link rel=icon href=a><body><link rel=icon href=b>", "a"),
            ("<link rel=icon href=a><link rel=icon href='b", "a"),
            ("<link rel=icon href=a", ""),
            ("<link rel=icon><link rel=icon href=''><a rel=icon href=a>", ""),
            ("<link rel=mask-icon href=a><link rel=apple-touch-startup-image href=b>", ""),
            ("<link rel=icon href=a.SVG?1><link rel=icon type=image/svg+xml href=b>", ""),
            ("<link rel=icon href=a><link rel=apple-touch-icon href=b>", "b a"),
            (
                "<link rel=icon sizes=16x16 href=a><link rel=icon sizes=512x512 href=b>\
                 <link rel=icon sizes='32x32 96X96' href=c><link rel=icon sizes=192x192 href=d>",
                "d b c a",
            ),
        ] {
            assert_eq!(read(html).icons.join(" "), expected, "{html}");
        }
        assert_eq!(read(&"<link rel=icon href=a>".repeat(2 * LINKS_MAX)).icons.len(), LINKS_MAX);
    }

    #[test]
    fn the_first_base_with_an_address_counts() {
        assert_eq!(read("<base target=_top><base href=/a/><base href=/b/>").base.as_deref(), Some("/a/"));
    }
}
