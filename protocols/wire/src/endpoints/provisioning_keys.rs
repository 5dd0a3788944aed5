//! Provisioning keys.

use pangolin_core::{Slug, values::counted};

use super::{PageQuery, declaration::endpoints};
use crate::{
    CreateProvisioningKey, CreatedProvisioningKey, ProvisioningKey, ProvisioningKeyList, local_clock,
    operations::{Ask, Cell, Described, Field, Form, Row, State, Subject, Tone},
    random_id, random_secret,
};

const DAY: u32 = 86_400;
const LIFETIMES: [(u32, &str); 5] =
    [(3600, "1 hour"), (DAY, "1 day"), (7 * DAY, "7 days"), (30 * DAY, "30 days"), (0, "Never")];

endpoints! {
    /// Create a key with which connectors create their own sites.
    PutProvisioningKey(org: Slug) = PUT "/org/{orgId}/provisioning-key"
        { permission: Owner, body: CreateProvisioningKey, response: 201 CreatedProvisioningKey, recent_sign_in: true }
    => "provisioning-key create" of ProvisioningKey
        .group("Manage keys with which connectors create their own sites")
        .fields([
            Field::text("name", "Name", "NAME").argument().example("Branches")
                .hint("New sites get this name if their connectors send none."),
            Field::number("uses", "Number of sites").default("1").hint("How many sites the key can create. 0: no limit.")
                .help("Number of sites that the key can create; 0 = no limit"),
            Field::seconds("lifetimeSeconds", "The key expires after", "ttl").default("1d").menu(&LIFETIMES)
                .help("Lifetime of the key; 0 = no expiry"),
        ])
        // The command creates the credentials, so that they are not lost if the response is lost.
        .completes(|values| {
            values["provisioningKeyId"] = random_id().into();
            values["secret"] = random_secret().into();
        })
        .prints(|_, created| created.key.unwrap_or_default())
        .remark("Set this key on the connectors (NEWT_PROVISIONING_KEY). It is shown only once.")
        .form("/sites/new-key", || {
            Form::new("Create a provisioning key", "Key created")
                .below("Provisioning keys", "/sites/keys")
                .consequence("Anyone with the key can create sites in the organisation.")
                .consequence("The next page shows the key, once.")
                .button("Create the key")
        });

    /// List the provisioning keys of an organisation.
    GetProvisioningKeys(org: Slug) = GET "/org/{orgId}/provisioning-keys"
        { permission: Owner, query: PageQuery, response: 200 ProvisioningKeyList }
    => "provisioning-key list" of ProvisioningKey.lists(|list| list.provisioning_keys);

    /// Get a provisioning key.
    GetProvisioningKey(key: String) = GET "/provisioning-key/{provisioningKeyId}"
        { permission: Owner, response: 200 ProvisioningKey }

    /// Delete a provisioning key.
    /// Sites that were created with it remain.
    DeleteProvisioningKey(key: String) = DELETE "/provisioning-key/{provisioningKeyId}"
        { permission: Owner, response: 200 () }
    => "provisioning-key delete" of ProvisioningKey
        .about("Delete a key. It stops working immediately; sites created with it stay")
        .asks(Ask::ToWithdraw, "delete the provisioning key {provisioningKeyId}")
        .form_for("Remove", "/sites/{orgId}/keys/{provisioningKeyId}/remove", |key| {
            Form::removal(key)
                .below("Provisioning keys", format!("/sites/keys?org={}", key.org_id))
                .warning("The key stops working immediately.")
                .consequence(format!("It has created {}. Sites remain, and stay connected.", counted(key.used, "site")))
                .button("Remove the key")
        });
}

impl Described for ProvisioningKey {
    fn subject() -> Subject {
        Subject {
            noun: "provisioning key",
            title: "Keys",
            key: Some(Field::credential_id("provisioningKeyId", "provisioning key")),
            pages: &[("Sites", "/sites")],
            empty: "The organisation has no provisioning key.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let state = if self.expires_at.is_some_and(|at| at.0 <= local_clock::now()) {
            State::new(Tone::Off, "expired")
        } else if self.uses.is_some_and(|uses| self.used >= uses) {
            State::new(Tone::Off, "used up")
        } else {
            State::new(Tone::Good, "active")
        };
        let used = match self.uses {
            Some(uses) => format!("{} of {}", self.used, counted(uses, "site")),
            None => format!("{}, no limit", counted(self.used, "site")),
        };
        Row::new(&self.provisioning_key_id)
            .named(&self.name)
            .of_org(&self.org_id)
            .in_terminals("Key", &self.provisioning_key_id)
            .cell("Name", &self.name)
            .cell("State", state)
            .cell("Used", used)
            .cell("Expires", self.expires_at.map_or_else(|| "never".into(), Cell::from))
            .on_pages("ID", Cell::code(&self.provisioning_key_id).classes("extra"))
            .in_terminals("Created", self.created_at)
    }
}
