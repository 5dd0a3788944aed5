//! Joins the pages of a list that is longer than one response.

use serde_json::{Value, json};

/// Requests the further pages of the list at `uri`, and adds their entries to the first one. Other data stays as it is.
///
/// # Errors
/// `get` fails.
pub async fn complete<E, F: Future<Output = Result<Value, E>>>(
    list: &mut Value,
    uri: &str,
    get: impl Fn(String) -> F,
) -> Result<(), E> {
    let mut by_cursor = false;
    while let Some(query) = rest(list, by_cursor) {
        by_cursor |= query.starts_with("cursor");
        let separator = if uri.contains('?') { '&' } else { '?' };
        if !append(list, get(format!("{uri}{separator}{query}")).await?) {
            break;
        }
    }
    Ok(())
}

/// The entries of a list: the longest of its fields.
fn entries(list: &mut Value) -> Option<&mut Vec<Value>> {
    let fields = list.as_object_mut()?.values_mut();
    fields.filter_map(Value::as_array_mut).max_by_key(|entries| entries.len())
}

/// The query for the next entries; none if there are no more, or if this is not a list.
fn rest(list: &Value, by_cursor: bool) -> Option<String> {
    let pagination = list.get("pagination")?;
    if let Some(next) = pagination["next"].as_str() {
        return Some(format!("cursor={next}"));
    }
    // Short lists have no cursor.
    let total = pagination["total"].as_u64()?;
    let limit = pagination["limit"].as_u64()?;
    (!by_cursor && limit < total).then(|| format!("offset={limit}"))
}

/// Adds a page; returns whether it had entries.
fn append(list: &mut Value, mut page: Value) -> bool {
    let Some(more) = entries(&mut page).map(std::mem::take) else { return false };
    let added = !more.is_empty();
    let Some(all) = entries(list) else { return false };
    all.extend(more);
    let count = all.len();
    // The output is one page with all entries.
    list["pagination"] = json!({ "total": page["pagination"]["total"], "limit": count, "offset": 0 });
    if let Some(next) = page["pagination"].get("next") {
        list["pagination"]["next"] = next.clone();
    }
    added
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(ids: &[u64], pagination: Value) -> Value {
        json!({ "roles": ids, "warnings": [], "pagination": pagination })
    }

    #[test]
    fn pages_become_one_list() {
        let mut all = list(&[1, 2], json!({ "total": 5, "limit": 2, "offset": 0, "next": "Mg" }));
        assert_eq!(rest(&all, false).as_deref(), Some("cursor=Mg"));
        assert!(append(
            &mut all,
            list(&[3, 4], json!({ "total": 5, "limit": 2, "offset": 2, "next": "NA" }))
        ));
        assert_eq!(rest(&all, true).as_deref(), Some("cursor=NA"));
        // One was deleted, and one was created in front of the cursor.
        assert!(append(&mut all, list(&[5], json!({ "total": 6, "limit": 2, "offset": 4 }))));
        assert_eq!(rest(&all, true), None);
        assert_eq!(all, list(&[1, 2, 3, 4, 5], json!({ "total": 6, "limit": 5, "offset": 0 })));
    }

    #[test]
    fn without_a_cursor_the_rest_is_requested_by_offset() {
        let mut all = list(&[1, 2], json!({ "total": 3, "limit": 2, "offset": 0 }));
        assert_eq!(rest(&all, false).as_deref(), Some("offset=2"));
        assert!(append(&mut all, list(&[3], json!({ "total": 3, "limit": 2, "offset": 2 }))));
        assert_eq!(rest(&all, false), None);
        for other in [json!({ "name": "lab" }), json!(null), list(&[1], json!({ "total": 1, "limit": 1000 }))]
        {
            assert_eq!(rest(&other, false), None, "{other}");
        }
    }
}
