//! `pangolinctl import blueprint`: converts a blueprint of Pangolin to a manifest, without a cluster.

use std::{
    fs::File,
    io::{self, Read},
    path::PathBuf,
};

use pangolin_core::{
    HostName, Slug, decode_text,
    edit::{
        blueprint::{self, Defaults, PrivateResources},
        manifest::{Manifest, VERSION},
    },
    values::typed::{host_name, short_name},
};
use pangolin_wire::{MANIFEST_MAX, yaml};
use serde_json::{Map, Value, json};

use crate::{escape, failure::Failure, print, session::Session};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Blueprint in YAML or JSON, or - for standard input
    file: PathBuf,
    /// Site of the targets that name none
    #[arg(long, value_parser = short_name)]
    site: Option<Slug>,
    /// Domain below which TCP and UDP resources, and networks without an alias, get their host names
    #[arg(long, value_parser = host_name)]
    domain: Option<HostName>,
    /// Also convert private-resources, which people reach only through the VPN
    #[arg(long)]
    private: bool,
    /// Name of the manifest
    #[arg(long, default_value = "blueprint", value_parser = short_name, value_name = "NAME")]
    manifest: Slug,
}

pub(crate) fn run(session: &Session, args: &Args) -> Result<(), Failure> {
    let org = session.org.as_ref().ok_or_else(|| Failure::usage("missing organisation: add --org ORG"))?;
    let invalid =
        |reason: String| Failure::usage(escape::line(&format!("{}: {reason}", args.file.display())));
    let bytes = read(args).map_err(|error| invalid(error.to_string()))?;
    let (document, remarks) = convert(&bytes, args, org).map_err(invalid)?;
    for remark in &remarks {
        print::remark(&escape::line(remark));
    }
    if session.is_json() {
        return print::json(&document);
    }
    print::line(yaml::write(&document).map_err(|error| Failure::new(error.to_string()))?.trim_end())
}

fn read(args: &Args) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if args.file.as_os_str() == "-" { Box::new(io::stdin()) } else { Box::new(File::open(&args.file)?) };
    let mut bytes = Vec::new();
    if source.take(MANIFEST_MAX as u64 + 1).read_to_end(&mut bytes)? > MANIFEST_MAX {
        return Err(io::Error::other(format!("it is too large: the limit is {} MiB", MANIFEST_MAX >> 20)));
    }
    Ok(bytes)
}

/// Returns the manifest, and remarks for the operator. Without a refused resource, `apply` would delete it: so that is an error.
fn convert(bytes: &[u8], args: &Args, org: &Slug) -> Result<(Value, Vec<String>), String> {
    let text = decode_text(bytes).map_err(|error| error.to_string())?;
    let text = blueprint::insert_variables(&text, |name| std::env::var(name).ok())
        .map_err(|error| error.to_string())?;
    let documents = yaml::read::<Value>(&text).map_err(|error| error.to_string())?;
    let [document] = &documents[..] else { return Err("it must contain one YAML document".to_owned()) };
    let private = if args.private { PrivateResources::All } else { PrivateResources::NotRequested };
    let defaults = Defaults { site: args.site.as_ref(), domain: args.domain.as_ref(), private };
    let converted = blueprint::convert(document, defaults).map_err(|error| error.to_string())?;
    let mut resources = Map::new();
    let mut remarks = [converted.mistakes, converted.warnings].concat();
    let mut errors = Vec::new();
    for (name, entry) in converted.resources {
        match entry {
            Ok(mut entry) => {
                if let Some(access) = entry.get_mut("access") {
                    replace_secrets(access, name.as_str(), &mut remarks);
                }
                resources.insert(name.into(), entry);
            }
            Err(blueprint::EntryError::MissingSite(error)) => {
                errors.push(format!("{error}: add --site SITE"))
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    if !errors.is_empty() {
        return Err(errors.join("; "));
    }
    let document =
        json!({ "version": VERSION, "manifest": args.manifest, "org": org, "resources": resources });
    Manifest::read(&document).map_err(|error| error.to_string())?;
    Ok((document, remarks))
}

/// Replaces the secrets with environment variables, because manifests must not contain them.
fn replace_secrets(access: &mut Value, resource: &str, remarks: &mut Vec<String>) {
    for (field, value) in access.as_object_mut().into_iter().flatten() {
        let secret = match field.as_str() {
            "pin" | "password" => Some(value),
            "basic" => value.as_object_mut().and_then(|users| users.values_mut().next()),
            _ => None,
        };
        let Some(secret) = secret else { continue };
        let variable = format!("{resource}_{field}").replace('-', "_").to_uppercase();
        // The name of a variable can't begin with a digit.
        let variable = if variable.starts_with(|c: char| c.is_ascii_digit()) {
            format!("_{variable}")
        } else {
            variable
        };
        remarks.push(format!(
            "{resource}: before you apply the manifest, set {variable} to the secret of access.{field}"
        ));
        *secret = json!({ "env": variable });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example(section: &str) -> &'static str {
        let mut blocks = include_str!("../../../../docs/blueprints.md").split("```yaml\n");
        let rest = blocks.find(|rest| rest.starts_with(section));
        rest.and_then(|rest| rest.split("```").next()).expect("an example")
    }

    fn arguments(name: &Slug) -> Args {
        let domain = "apps.example.com".parse().ok();
        Args {
            file: PathBuf::new(),
            site: Some(name.clone()),
            domain,
            private: false,
            manifest: name.clone(),
        }
    }

    #[test]
    fn private_resources_are_converted_only_on_request() {
        let bytes = example("private-resources").as_bytes();
        let org: Slug = "home".parse().expect("a name");
        let mut args = arguments(&org);
        let (document, remarks) = convert(bytes, &args, &org).expect("valid");
        assert_eq!(document["resources"], json!({}));
        assert!(matches!(&remarks[..], [only] if only.contains("add --private")), "{remarks:?}");
        args.private = true;
        let (document, remarks) = convert(bytes, &args, &org).expect("valid");
        assert_eq!(document["resources"]["nas"]["private_ports"], json!({ "22/tcp": {}, "445/tcp": {} }));
        assert_eq!(document["resources"]["router"]["access"]["vpn"], "only");
        assert!(remarks.is_empty(), "{remarks:?}");
    }

    #[test]
    fn the_example_of_the_manual_is_converted_as_editors_save_it() {
        let example = example("public-resources");
        let org: Slug = "home".parse().expect("a name");
        let mut args = arguments(&org);
        let windows = format!("\u{feff}{}", example.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [example.as_bytes(), windows.as_bytes(), &utf16[..]] {
            let (document, remarks) = convert(bytes, &args, &org).expect("valid");
            assert_eq!(document["resources"]["wiki"]["access"], json!({ "pin": { "env": "WIKI_PIN" } }));
            assert_eq!(document["resources"]["git"]["host"], "git.apps.example.com");
            assert!(matches!(&remarks[..], [only] if only.contains("WIKI_PIN")), "{remarks:?}");
        }
        args.site = None;
        assert!(convert(example.as_bytes(), &args, &org).is_err_and(|error| error.contains("--site")));
    }
}
