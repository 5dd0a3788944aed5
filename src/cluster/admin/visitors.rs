//! The traffic, sessions and locations of visitors, and the test of CrowdSec.

use std::{collections::BTreeMap, net::IpAddr};

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, TrafficError, TrafficQuery, TrafficReply, VisitorPort};
use pangolin_core::{
    ClusterState, NodeId, ResourceId, UserId,
    model::{CrowdSecSpec, record::Resource, rules::PlaceQuery},
    values::SessionId,
};
use pangolin_wire::SessionUse;

use super::backend::ApiBackend;
use crate::{
    node::clock,
    serving::{crowdsec, relay::dropped},
    watching::reports::locations::rule_warnings,
};

impl VisitorPort for ApiBackend {
    fn traffic(
        &self,
        node: NodeId,
        query: TrafficQuery,
    ) -> BoxFuture<'_, Result<TrafficReply, TrafficError>> {
        Box::pin(self.traffic.ask(node, query))
    }

    fn session_use(&self, user: UserId, session: SessionId) -> Option<SessionUse> {
        self.bus.get()?.session_use(user, session)
    }

    fn dropped_datagrams(&self) -> BTreeMap<ResourceId, String> {
        dropped::warnings(&self.ctx.cluster.state(), &self.ctx.reports.snapshot(), clock::steady())
    }

    fn location(&self, address: IpAddr, wanted: PlaceQuery) -> Option<(Option<String>, Option<u32>)> {
        self.zones.location(address, wanted)
    }

    fn location_warnings(&self, state: &ClusterState, resource: &Resource) -> Vec<String> {
        rule_warnings(state, &self.ctx.reports.snapshot(), clock::steady(), [resource])
    }

    fn test_crowdsec(&self, spec: CrowdSecSpec) -> BoxFuture<'_, Result<Vec<String>, ApiFailure>> {
        Box::pin(async move { crowdsec::test_on_all_nodes(&self.ctx, self.keyring.as_ref(), &spec).await })
    }
}
