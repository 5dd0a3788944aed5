//! Who should have access, according to the manual. This uses no code of the product.

use std::collections::{BTreeMap, BTreeSet};

/// A seeded source of choices (SplitMix64).
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Nothing,
    Pin,
    Basic,
    Token,
    Link,
    Session,
}

/// A kind of credentials, and the step in which they were granted.
pub(super) type Credentials = (Kind, usize);

/// What services make of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spelling {
    /// All read the same path.
    Plain,
    /// Some read the path, others one that no rule names.
    Disguised,
    /// They can arrive anywhere.
    Dots,
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) credentials: Credentials,
    pub(super) method: &'static str,
    /// The path as it is sent.
    pub(super) text: String,
    path: String,
    spelling: Spelling,
}

impl Request {
    pub(super) fn random(dice: &mut Dice, credentials: Credentials) -> Self {
        let first = dice.pick(&["a", "b", "c"]);
        let rest = dice.pick(&["x", "b/x"]);
        let (text, spelling) = match dice.below(16) {
            0 => (format!("//{first}//{rest}/"), Spelling::Plain),
            1 => (format!("/{first}/{rest}?next=/a/../b"), Spelling::Plain),
            2 => (format!("/{}/{rest}", first.to_uppercase()), Spelling::Disguised),
            3 => (format!("/%{:x}/{rest}", first.as_bytes()[0]), Spelling::Disguised),
            4 => {
                (format!("/{first}{}{rest}", dice.pick(&[";v=1/", "%2F", "%5c", "./"])), Spelling::Disguised)
            }
            5 | 6 => (
                format!("/{first}/{}/{rest}", dice.pick(&["/..", "../b", "%2e%2E", "..;", "x%2f..", "."])),
                Spelling::Dots,
            ),
            _ => (format!("/{first}/{rest}"), Spelling::Plain),
        };
        let method = dice.pick(&["GET", "GET", "POST"]);
        Self { credentials, method, text, path: format!("/{first}/{rest}"), spelling }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    action: &'static str,
    /// Whether the path must not be in the folders.
    outside: bool,
    folders: &'static [&'static str],
    /// Another condition, and whether it holds for GET and for POST from the loopback network.
    also: (&'static str, [bool; 2]),
}

impl Rule {
    pub(super) fn random(dice: &mut Dice) -> Self {
        Self {
            action: dice.pick(&["deny", "deny", "allow", "pass", "off"]),
            outside: dice.below(4) == 0,
            folders: dice.pick(&[&["/a"][..], &["/b"], &["/a/b"], &["/a", "/c/b"]]),
            also: dice.pick(&[
                ("", [true, true]),
                (" and method not GET", [false, true]),
                (" and method GET", [true, false]),
                (" and net not 192.0.2.0/24", [true, true]),
                (" and net not 127.0.0.0/8", [false, false]),
                (" and time daily 00:00-24:00 UTC", [true, true]),
            ]),
        }
    }

    pub(super) fn text(&self) -> String {
        let patterns: Vec<String> = self.folders.iter().map(|folder| format!("{folder}/*")).collect();
        format!(
            "{} path {}{}{}",
            self.action,
            if self.outside { "not " } else { "" },
            patterns.join(","),
            self.also.0
        )
    }

    /// Returns the results that services could arrive at.
    fn results(&self, request: &Request) -> Vec<bool> {
        if self.action == "off" || !self.also.1[usize::from(request.method == "POST")] {
            return vec![false];
        }
        let is_inside = self.folders.iter().any(|folder| request.path.starts_with(&format!("{folder}/")));
        let inside = match request.spelling {
            Spelling::Plain => vec![is_inside],
            Spelling::Disguised => vec![is_inside, false],
            Spelling::Dots => vec![true, false],
        };
        inside.into_iter().map(|inside| inside != self.outside).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) is_disabled: bool,
    pub(super) is_public: bool,
    /// Those that were granted and not withdrawn.
    pub(super) valid: BTreeSet<Credentials>,
    pub(super) is_role_listed: bool,
    pub(super) user_has_role: bool,
    pub(super) rules: BTreeMap<usize, Rule>,
}

impl Model {
    pub(super) fn withdraw(&mut self, kind: Kind) {
        self.valid.retain(|(known, _)| *known != kind);
    }

    /// A request has access if it has access in every way in which it can be read.
    pub(super) fn admits(&self, request: &Request) -> bool {
        let is_permitted =
            request.credentials.0 != Kind::Session || (self.is_role_listed && self.user_has_role);
        let has_credentials = self.is_public || (self.valid.contains(&request.credentials) && is_permitted);
        let rules: Vec<&Rule> = self.rules.values().collect();
        !self.is_disabled && admits(&rules, request, has_credentials)
    }
}

fn admits(rules: &[&Rule], request: &Request, has_credentials: bool) -> bool {
    let Some((rule, rest)) = rules.split_first() else { return has_credentials };
    rule.results(request).into_iter().all(|matches| match (matches, rule.action) {
        (false, _) => admits(rest, request, has_credentials),
        (true, "allow") => true,
        (true, "pass") => has_credentials,
        (true, _) => false,
    })
}
