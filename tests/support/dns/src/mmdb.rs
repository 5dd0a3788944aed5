//! Creates small databases in MaxMind's format.

use std::net::Ipv4Addr;

use serde_json::Value;

/// Creates a database in MaxMind's format, version 2.0, from IPv4 networks and their records.
pub fn database(networks: &[(&str, Value)]) -> Vec<u8> {
    const DATA: u32 = 1 << 31;
    // A binary tree. An entry is the index of a node, or an offset in the data with the highest bit set.
    let mut tree: Vec<[Option<u32>; 2]> = vec![[None; 2]];
    let mut data = Vec::new();
    for (network, record) in networks {
        let (address, prefix) = network.split_once('/').expect("a network");
        let bits = address.parse::<Ipv4Addr>().expect("an address").to_bits();
        let prefix: u32 = prefix.parse().expect("a length");
        let mut node = 0;
        for depth in 0..prefix {
            let side = (bits >> (31 - depth) & 1) as usize;
            if depth + 1 == prefix {
                tree[node][side] = Some(DATA | u32::try_from(data.len()).expect("small"));
            } else if let Some(next) = tree[node][side] {
                node = next as usize;
            } else {
                let next = u32::try_from(tree.len()).expect("small");
                tree[node][side] = Some(next);
                tree.push([None; 2]);
                node = next as usize;
            }
        }
        value(&mut data, record);
    }
    let count = u32::try_from(tree.len()).expect("small");
    let mut file = Vec::new();
    for record in tree.iter().flatten() {
        let value = match record {
            None => count,
            Some(at) if at & DATA != 0 => (at & !DATA) + count + 16,
            Some(next) => *next,
        };
        file.extend(&value.to_be_bytes()[1..]);
    }
    file.extend([0; 16]);
    file.extend(data);
    file.extend(b"\xab\xcd\xefMaxMind.com");
    file.push(0xe9);
    let mut number = |name: &str, kind: [u8; 2], bytes: &[u8]| {
        text(&mut file, name);
        // Types above 7 need a second byte.
        file.push(kind[0] << 5 | u8::try_from(bytes.len()).expect("short"));
        if kind[1] > 0 {
            file.push(kind[1]);
        }
        file.extend(bytes);
    };
    number("node_count", [6, 0], &count.to_be_bytes());
    number("record_size", [5, 0], &[24]);
    number("ip_version", [5, 0], &[4]);
    number("binary_format_major_version", [5, 0], &[2]);
    number("binary_format_minor_version", [5, 0], &[0]);
    number("build_epoch", [0, 2], &[1]);
    text(&mut file, "database_type");
    text(&mut file, "Test");
    text(&mut file, "languages");
    file.extend([0x00, 0x04]);
    text(&mut file, "description");
    file.push(0xe0);
    file
}

/// Appends a small map, a text or a number. `null` becomes a pointer to the first record.
fn value(out: &mut Vec<u8>, record: &Value) {
    match record {
        Value::Object(fields) => {
            out.push(0xe0 | u8::try_from(fields.len()).expect("few"));
            for (name, field) in fields {
                text(out, name);
                value(out, field);
            }
        }
        Value::String(string) => text(out, string),
        Value::Null => out.extend([0x20, 0]),
        number => {
            out.push(0xc4);
            out.extend(&number.as_u64().expect("a number").to_be_bytes()[4..]);
        }
    }
}

fn text(out: &mut Vec<u8>, text: &str) {
    out.push(0x40 | u8::try_from(text.len()).expect("short"));
    out.extend(text.as_bytes());
}
