//! `leave` for the only node of a cluster while it is not running. Renames its state, and never deletes it.

use std::path::PathBuf;

use super::{MembershipError, recovery_of};
use crate::node::{config::Config, state_dir::StateDir};

/// The only node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastNode {
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node.
    pub name: String,
}

/// Returns the node of this host if it is the only one of its cluster. Changes nothing.
///
/// # Errors
/// There is no node, it is running, or its cluster has other nodes, which must take part in the change.
pub async fn last_node(config: &Config) -> Result<LastNode, MembershipError> {
    let state_dir = StateDir::new(&config.state_dir);
    let member = state_dir.load()?;
    if let Some(created) = &member.bootstrap
        && !state_dir.has_begun()?
    {
        // The node has never started, so no other node can have joined.
        return Ok(LastNode { cluster: created.name.to_string(), name: created.spec.name.to_string() });
    }
    let found = recovery_of(config).await?;
    if found.others.is_empty() {
        return Ok(LastNode { cluster: found.cluster, name: found.name });
    }
    Err(MembershipError::Recovery(format!(
        "the cluster {} has other nodes ({}): start this one and run `pangolinctl leave` again, or run `pangolinctl node \
         remove {}` on another one",
        found.cluster,
        found.others.join(", "),
        found.name
    )))
}

/// Renames the state of a node that [`last_node`] has returned. Returns the new path.
///
/// # Errors
/// The files can't be renamed.
pub fn leave_alone(config: &Config) -> Result<PathBuf, MembershipError> {
    Ok(StateDir::new(&config.state_dir).retire()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::membership::a_host;

    #[tokio::test]
    async fn a_node_that_was_never_started_can_leave() {
        let (_dir, config) = a_host();
        let last = last_node(&config).await.expect("the only node");
        assert_eq!((&*last.cluster, &*last.name), ("lab", "n1"));
        let aside = leave_alone(&config).expect("moved");
        assert!(aside.join("identity.json").exists());
        StateDir::new(&config.state_dir).need_empty().expect("the directory is empty");
        last_node(&config).await.expect_err("there is no node");
    }
}
