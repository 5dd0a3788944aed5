//! Location databases of the cluster whose file no running node has.

use super::Situation;
use crate::model::{
    LocationFile,
    decision::Subject,
    problems::{ClusterProblem, ProblemKind},
    record::NodeRole,
};

pub(super) fn lost_files(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let Some(spec) = state.cluster_spec() else { return Vec::new() };
    let is_data = |id| state.nodes().get(&id).is_some_and(|node| node.spec.role == NodeRole::Data);
    let reports = || situation.reports().filter(|(id, _)| is_data(*id)).map(|(_, report)| report);
    let is_lost = |file: &LocationFile| {
        reports().next().is_some() && reports().all(|report| !report.location_files.contains(&file.sha256))
    };
    let lost = LocationFile::grouped(&spec.location_databases).into_iter().filter(|(file, _)| is_lost(file));
    let problems = lost.filter_map(|(_, kinds)| {
        let kind = kinds.first()?.as_str();
        let texts = (
            format!("no running node has the file of the {kind} database"),
            "backups and the history contain only the digests of location databases, and nodes copy the files from each \
             other"
                .to_owned(),
            format!(
                "Start a node that has the file, or add it again with `pangolinctl location-database add FILE`. If you \
                 don't need it, run `pangolinctl location-database remove {kind}`."
            ),
        );
        Some(ClusterProblem::warning(ProblemKind::Rule, format!("database/{kind}"), Subject::cluster(), texts))
    });
    problems.collect()
}
