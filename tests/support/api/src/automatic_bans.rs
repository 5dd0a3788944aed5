//! The scanners and the decisions of CrowdSec in tests, whose node has no edge.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, SystemTime},
};

use pangolin_api::{AutomaticBan, BanCheck, TrafficError, TrafficQuery, TrafficReply};
use pangolin_core::{
    ClusterState, Timestamp,
    access::bans::{Ban, BanList, BanSource, ListedBan, PlannedBans},
};
use pangolin_wire::{Moment, ScannerInfo};

const LIFETIME: Duration = Duration::from_secs(3600);

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct AutomaticBans(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    scanners: Vec<ScannerInfo>,
    list: BanList,
    is_down: bool,
}

pub fn now() -> Timestamp {
    Timestamp(0) + SystemTime::UNIX_EPOCH.elapsed().expect("a clock")
}

impl AutomaticBans {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().expect("no panic")
    }

    /// Bans a scanner in an organisation. Returns the end of its ban.
    pub fn add_scanner(&self, org: &str, network: &str, probe: &str) -> Moment {
        let until = Moment(now() + LIFETIME);
        self.lock().scanners.push(ScannerInfo {
            network: network.parse().expect("a network"),
            org_id: org.parse().expect("a name"),
            probes: vec![probe.to_owned()],
            since: Moment(now()),
            until,
            banned: true,
            requests: 7,
            served: 0,
        });
        until
    }

    /// Replaces the decisions of CrowdSec with one.
    pub fn set_decision(&self, network: &str) {
        let ban = ListedBan { until: now() + LIFETIME, reason: "ssh-bf".into() };
        self.lock().list = [(network.parse().expect("a network"), ban)].into_iter().collect();
    }

    /// Lets all further queries fail.
    pub fn stop(&self) {
        self.lock().is_down = true;
    }

    pub fn reply(&self, state: &ClusterState, query: &TrafficQuery) -> Result<TrafficReply, TrafficError> {
        let known = self.lock();
        let settings = PlannedBans::of(state);
        let scanners = known.scanners.iter();
        let mut scanners = scanners.filter(|one| !settings.is_exempt(&one.org_id, one.network.addr(), now()));
        match query {
            TrafficQuery::Bans(filter) if !known.is_down => Ok(TrafficReply::Bans(filter.select(
                scanners.cloned().collect(),
                &known.list,
                &Default::default(),
                now(),
            ))),
            TrafficQuery::Ban(BanCheck { org, client, is_port, at }) if !known.is_down => {
                let scanner =
                    scanners.find(|one| !is_port && one.org_id == *org && one.network.contains(client));
                let scanner = scanner.map(|one| Ban {
                    network: one.network,
                    source: BanSource::Scanner,
                    org: Some(org.clone()),
                    reason: "".into(),
                    until: Some(one.until.0),
                });
                let listed = known.list.ban(*client, *at).filter(|_| !settings.is_exempt(org, *client, *at));
                Ok(TrafficReply::Ban(scanner.or(listed).and_then(AutomaticBan::of)))
            }
            _ => Err(TrafficError::NotRecorded),
        }
    }
}
