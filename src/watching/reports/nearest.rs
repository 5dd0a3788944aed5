//! Notes about what prevents visitors from reaching the nearest node.

use pangolin_core::{ClusterState, Observations, Slug, Timestamp, model::record::NodeRole, values::listed};
use pangolin_dns::has_position;

/// A data node.
struct NodeLocation<'a> {
    name: &'a str,
    region: Option<&'a str>,
    /// Whether it has reported that it has no database with countries.
    lacks_database: bool,
}

/// Returns the notes for `status`.
pub(crate) fn nearest_remarks(state: &ClusterState, seen: &Observations, now: Timestamp) -> Vec<String> {
    if !state.answers_with_nearest_nodes() {
        return Vec::new();
    }
    let nodes = state.nodes().values().filter(|node| node.spec.role == NodeRole::Data).map(|node| {
        let databases =
            seen.fresh(now).find(|(id, _)| *id == node.id).and_then(|(_, report)| report.locations.as_ref());
        NodeLocation {
            name: node.spec.name.as_str(),
            region: node.spec.region.as_ref().map(Slug::as_str),
            lacks_database: databases.is_some_and(|databases| !databases.has_countries),
        }
    });
    remarks(&nodes.collect::<Vec<_>>(), state.cluster_spec().is_some_and(|spec| !spec.regions.is_empty()))
}

/// With rules for the regions of clients (`has_rules`), databases and known regions are optional.
fn remarks(nodes: &[NodeLocation<'_>], has_rules: bool) -> Vec<String> {
    let names = |condition: &dyn Fn(&NodeLocation<'_>) -> bool| {
        listed(nodes.iter().filter(|node| condition(node)).map(|node| node.name))
    };
    let database = names(&|node| node.lacks_database && !has_rules).map(|names| {
        format!(
            "the nodes are in several regions, but visitors do not reach the nearest one, because there is no location \
             database on {names}: add one with countries with `pangolinctl location-database add FILE`, or run \
             `pangolinctl dns nearest off`"
        )
    });
    let region = names(&|node| node.region.is_none_or(|region| !has_rules && !has_position(region))).map(|names| {
        format!(
            "visitors might not reach the nearest node, because the location of {names} is unknown: set node.region in the \
             configuration to the code of a country or continent, such as de or eu"
        )
    });
    database.into_iter().chain(region).collect()
}

#[test]
fn notes_name_the_nodes_without_a_database_or_a_known_region() {
    // The region of n2, whether it lacks a database, whether there are rules, and a part of each note.
    for (region, lacks_database, has_rules, expected) in [
        (Some("us"), false, false, &[][..]),
        (Some("us"), true, false, &["no location database on n2:"]),
        (Some("office"), true, false, &["no location database on n2:", "location of n2 is unknown"]),
        (Some("office"), true, true, &[]),
        (None, false, true, &["location of n2 is unknown"]),
    ] {
        let first = NodeLocation { name: "n1", region: Some("de"), lacks_database: false };
        let found = remarks(&[first, NodeLocation { name: "n2", region, lacks_database }], has_rules);
        assert_eq!(found.len(), expected.len(), "{found:?}");
        assert!(found.iter().zip(expected).all(|(note, part)| note.contains(part)), "{found:?}");
    }
}
