//! Pages of lists.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use pangolin_wire::{
    PAGE_MAX, Pagination,
    endpoints::{Endpoint, OffsetQuery, PageQuery},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{call_to::CallTo, failure::ApiFailure};

/// The page that a query requests.
struct Window<K> {
    limit: usize,
    offset: usize,
    /// Key of the last entry on the previous page.
    after: Option<K>,
}

impl<E: Endpoint<Query = OffsetQuery>> CallTo<E> {
    /// Returns the requested page, by offset only: for lists that are not sorted by key.
    pub(crate) fn page<T>(
        &self,
        entries: impl Iterator<Item = T>,
    ) -> Result<(Vec<T>, Pagination), ApiFailure> {
        page_by_offset(self.query()?, entries, |entry| entry)
    }
}

/// Like [`CallTo::page`], for endpoints whose query has more parameters. It renders only the entries on the page.
pub(crate) fn page_by_offset<S, T>(
    OffsetQuery { limit, offset }: OffsetQuery,
    entries: impl Iterator<Item = S>,
    render: impl Fn(S) -> T,
) -> Result<(Vec<T>, Pagination), ApiFailure> {
    let limit = page_size(limit)?;
    let offset = offset.map_or(0, |offset| usize::try_from(offset).unwrap_or(usize::MAX));
    Ok(paginate::<_, (), _>(entries, Window { limit, offset, after: None }, None, render))
}

impl<E: Endpoint<Query = PageQuery>> CallTo<E> {
    /// Returns the requested page, by offset or cursor. The entries must be sorted by key: a page starts after the last
    /// entry of the previous one, even if entries were created or deleted in the meantime.
    pub(crate) fn list<S, K, T>(
        &self,
        entries: impl Iterator<Item = S>,
        key: impl Fn(&S) -> K,
        render: impl Fn(S) -> T,
    ) -> Result<(Vec<T>, Pagination), ApiFailure>
    where
        K: Ord + Serialize + DeserializeOwned,
    {
        page_by_key(self.query()?, entries, key, render)
    }
}

/// Like [`CallTo::list`], for endpoints whose query has more parameters.
pub(crate) fn page_by_key<S, K: Ord + Serialize + DeserializeOwned, T>(
    PageQuery { limit, offset, cursor }: PageQuery,
    entries: impl Iterator<Item = S>,
    key: impl Fn(&S) -> K,
    render: impl Fn(S) -> T,
) -> Result<(Vec<T>, Pagination), ApiFailure> {
    if offset.is_some() && cursor.is_some() {
        return Err(ApiFailure::invalid("use either offset or cursor, not both").field("offset"));
    }
    let query = Window {
        limit: page_size(limit)?,
        offset: usize::try_from(offset.unwrap_or(0)).unwrap_or(usize::MAX),
        after: cursor.map(|text| read_cursor(&text)).transpose()?,
    };
    Ok(paginate(entries, query, Some(&key), render))
}

/// Checks the query parameter `limit`.
pub(crate) fn page_size(limit: Option<u64>) -> Result<usize, ApiFailure> {
    match limit.map_or(Ok(PAGE_MAX), usize::try_from) {
        Ok(limit @ 1..=PAGE_MAX) => Ok(limit),
        _ => Err(ApiFailure::invalid(format!("invalid limit: use 1 to {PAGE_MAX}")).field("limit")),
    }
}

fn paginate<S, K: Ord + Serialize, T>(
    entries: impl Iterator<Item = S>,
    query: Window<K>,
    key: Option<&dyn Fn(&S) -> K>,
    render: impl Fn(S) -> T,
) -> (Vec<T>, Pagination) {
    let Window { limit, mut offset, after } = query;
    let mut total = 0;
    let mut page = Vec::new();
    let mut last = None;
    for entry in entries {
        let known = after.as_ref().zip(key).is_some_and(|(after, key)| key(&entry) <= *after);
        if known {
            offset = total + 1;
        } else if total >= offset && page.len() < limit {
            last = key.filter(|_| page.len() + 1 == limit).map(|key| key(&entry));
            page.push(render(entry));
        }
        total += 1;
    }
    let more = offset.saturating_add(page.len()) < total;
    let next = last.filter(|_| more).and_then(|last| write_cursor(&last));
    (page, Pagination { total, limit, offset, next })
}

fn write_cursor(key: &impl Serialize) -> Option<String> {
    serde_json::to_vec(key).ok().map(|key| BASE64_URL_SAFE_NO_PAD.encode(key))
}

fn read_cursor<K: DeserializeOwned>(text: &str) -> Result<K, ApiFailure> {
    let key = BASE64_URL_SAFE_NO_PAD.decode(text).ok();
    key.and_then(|key| serde_json::from_slice(&key).ok()).ok_or_else(|| {
        ApiFailure::invalid("the cursor does not belong to this list")
            .field("cursor")
            .hint("Use the value of pagination.next from the previous page.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pages(mut entries: Vec<u32>, limit: usize, deleted: &[u32]) -> Vec<Vec<u32>> {
        let mut pages = Vec::new();
        let mut after = None;
        loop {
            let query = Window { limit, offset: 0, after: after.take() };
            let (page, shown) =
                paginate(entries.iter().copied(), query, Some(&|entry: &u32| *entry), |entry| entry);
            assert_eq!(shown.total, entries.len());
            pages.push(page);
            match shown.next {
                Some(next) => after = Some(read_cursor(&next).expect("a cursor")),
                None => return pages,
            }
            entries.retain(|entry| !deleted.contains(entry));
        }
    }

    #[test]
    fn pages_by_cursor_are_complete_after_deletions() {
        let all = || (1..=5).collect();
        assert_eq!(pages(all(), 2, &[]), [vec![1, 2], vec![3, 4], vec![5]]);
        assert_eq!(pages(all(), 5, &[]), [vec![1, 2, 3, 4, 5]]);
        assert_eq!(pages(all(), 2, &[1, 2]), [vec![1, 2], vec![3, 4], vec![5]]);
        assert_eq!(pages(all(), 2, &[2, 3]), [vec![1, 2], vec![4, 5]]);
        assert_eq!(pages(vec![], 2, &[]), [Vec::<u32>::new()]);
        for bad in ["", "x", "Ig", "eyJhIjoxfQ"] {
            assert!(read_cursor::<u32>(bad).is_err(), "{bad}");
        }
    }
}
