//! `pangolinctl whoami`.

use pangolin_wire::{CallerInfo, endpoints::GetCaller};

use crate::{
    failure::Failure,
    print::{self, or_dash, word},
    session::Session,
};

pub(crate) async fn run(session: &Session) -> Result<(), Failure> {
    session.show(&session.call(GetCaller).await?, |caller: CallerInfo| {
        let key =
            caller.api_key_name.zip(caller.api_key_id).map(|(name, id)| format!("API key {name} ({id})"));
        let operator = caller.operator.map(|name| format!("operator {name}"));
        let cluster = caller.cluster.map(|right| format!("{} the cluster", word(right)));
        let orgs = caller.orgs.iter().map(|(org, right)| format!("{} org {org}", word(right)));
        let rights: Vec<String> = cluster.into_iter().chain(orgs).collect();
        print::pairs([
            ("caller", or_dash(key.or(operator))),
            ("user", or_dash(caller.email)),
            ("rights", if rights.is_empty() { "none".to_owned() } else { rights.join(", ") }),
        ])
    })
}
