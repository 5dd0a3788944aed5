//! The trust in the outside checks of the first organisation.

use pangolin_core::{
    Actor, ClusterState, SiteId,
    edit::{
        openings::judge,
        revert::{restore, undo},
        trust::KeptTrust,
    },
    model::{Batch, Key, OrgSpec},
    values::feature,
};

use crate::facts::{self, applied, beginning, slug};

/// The site of `acme`.
const SITE: SiteId = SiteId(2);

fn one_org() -> ClusterState {
    let mut state = applied(&beginning());
    facts::upgrade(&mut state, feature::NEWEST);
    state
}

fn after(state: &ClusterState, batch: &Batch) -> ClusterState {
    state.preview(batch, Actor::Operator("root".to_owned())).expect("accepted")
}

/// Adds an organisation as the API does. The batch also has a condition on the first one.
fn add_org(state: &ClusterState, name: &str) -> ClusterState {
    let mut batch = Batch::default();
    batch.keep(state, Key::Org(slug("acme")));
    batch.put(state, Key::Org(slug(name)), &OrgSpec { name: name.to_owned(), ..OrgSpec::default() }.into());
    if let Some(trust) = KeptTrust::needed_by(state, &batch) {
        trust.add_to(state, &mut batch);
    }
    after(state, &batch)
}

#[test]
fn the_kept_trust_is_no_opening_but_a_new_one_is() {
    let one = one_org();
    let two = add_org(&one, "second");
    assert!(two.trusts_checks_of(SITE));
    assert_eq!(judge(&one, &two).openings, []);

    let spec = two.org_spec(&slug("second")).expect("it exists").clone();
    assert!(!spec.trust_checks);
    let mut batch = Batch::default();
    batch.put(&two, Key::Org(slug("second")), &OrgSpec { trust_checks: true, ..spec }.into());
    assert_eq!(judge(&two, &after(&two, &batch)).openings.len(), 1);
}

#[test]
fn the_undo_of_the_second_organisation_does_not_end_the_trust() {
    let one = one_org();
    let two = add_org(&one, "second");
    assert_eq!(undo(&two, &one, &two, &|_| None).expect("prepared").after.specs(), one.specs());

    let three = add_org(&two, "third");
    let undone = undo(&three, &one, &two, &|_| None).expect("prepared").after;
    assert_eq!(undone.orgs().len(), 2);
    assert!(undone.trusts_checks_of(SITE));
}

#[test]
fn the_restore_of_the_second_organisation_does_not_end_the_trust() {
    let one = one_org();
    let two = add_org(&one, "second");
    let alone = undo(&two, &one, &two, &|_| None).expect("prepared").after;
    let restored = restore(&alone, &two, None, &|_| None).expect("prepared");
    assert_eq!(restored.after.orgs().len(), 2);
    assert!(restored.after.trusts_checks_of(SITE));
    assert!(restored.withheld.is_empty(), "{:?}", restored.withheld);
}
