//! Describes a table, and creates the SQL for it. Rows are sent as JSON, so one statement fits all tables.

use std::collections::BTreeMap;

use serde_json::Value;

/// The schema for everything that reports can read.
pub(super) const READABLE: &str = "pangolin";
/// The schema for encrypted data.
pub(super) const PRIVATE: &str = "pangolin_private";

/// Lists the existing schemas, tables and columns with their comments, as [`Existing`] contains them.
pub(super) const EXISTING: &str = "
WITH space AS (SELECT oid, nspname::text FROM pg_namespace WHERE nspname IN ('pangolin', 'pangolin_private'))
SELECT nspname, '' FROM space
UNION ALL
SELECT nspname || '.' || relname, coalesce(obj_description(class.oid, 'pg_class'), '')
FROM space JOIN pg_class class ON relnamespace = space.oid AND relkind = 'r'
UNION ALL
SELECT nspname || '.' || relname || '.' || attname, coalesce(col_description(class.oid, attnum), '')
FROM space JOIN pg_class class ON relnamespace = space.oid AND relkind = 'r'
JOIN pg_attribute ON attrelid = class.oid AND attnum > 0 AND NOT attisdropped";

/// The comments of existing objects, by `SCHEMA`, `SCHEMA.TABLE` or `SCHEMA.TABLE.COLUMN`.
pub(super) type Existing = BTreeMap<String, String>;

/// A column. Only those of the primary key are `NOT NULL`, so that nodes of two versions can write to one table.
#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) sql_type: &'static str,
    pub(super) comment: String,
    /// The table in [`READABLE`] to whose primary key it refers.
    pub(super) references: Option<String>,
}

impl Column {
    pub(super) fn new(name: &str, sql_type: &'static str, comment: &str) -> Self {
        Self { name: name.to_owned(), sql_type, comment: comment.to_owned(), references: None }
    }

    pub(super) fn references(self, table: &str) -> Self {
        Self { references: Some(table.to_owned()), ..self }
    }

    fn definition(&self) -> String {
        let reference = |table| format!(" REFERENCES {READABLE}.{table} DEFERRABLE INITIALLY DEFERRED");
        let reference = self.references.as_ref().map(reference).unwrap_or_default();
        format!("\"{}\" {}{reference}", self.name, self.sql_type)
    }
}

/// A table.
#[derive(Clone, Debug)]
pub(super) struct Table {
    /// `SCHEMA.TABLE`.
    pub(super) name: String,
    pub(super) comment: String,
    /// The number of columns in the primary key. They are the first ones.
    pub(super) key_len: usize,
    pub(super) columns: Vec<Column>,
    /// Statements that run once, after the table is created.
    pub(super) setup: &'static str,
}

fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

fn list(columns: &[Column], prefix: &str) -> String {
    columns.iter().map(|column| format!("{prefix}\"{}\"", column.name)).collect::<Vec<_>>().join(", ")
}

impl Table {
    pub(super) fn new(schema: &str, name: &str, comment: &str, key: Vec<Column>, rest: Vec<Column>) -> Self {
        let name = format!("{schema}.{name}");
        let comment = comment.to_owned();
        let key_len = key.len();
        Self { name, comment, key_len, columns: [key, rest].concat(), setup: "" }
    }

    pub(super) fn key(&self) -> &[Column] {
        &self.columns[..self.key_len]
    }

    /// Returns the statements that add what is missing, and correct comments. They never remove or rename anything.
    pub(super) fn migration(&self, existing: &Existing) -> Vec<String> {
        let name = &self.name;
        let mut statements = Vec::new();
        let is_new = !existing.contains_key(name);
        if is_new {
            let columns: Vec<String> = self.columns.iter().map(Column::definition).collect();
            let columns = columns.join(", ");
            let key = list(self.key(), "");
            statements.push(format!("CREATE TABLE {name} ({columns}, PRIMARY KEY ({key})); {}", self.setup));
        }
        if existing.get(name) != Some(&self.comment) {
            statements.push(format!("COMMENT ON TABLE {name} IS {}", literal(&self.comment)));
        }
        for (position, column) in self.columns.iter().enumerate() {
            let comment = existing.get(&format!("{name}.{}", column.name));
            if comment.is_none() && !is_new {
                statements.push(format!("ALTER TABLE {name} ADD COLUMN {}", column.definition()));
            }
            // Without an index, each deletion in the other table reads this whole table.
            if comment.is_none() && column.references.is_some() && position > 0 {
                statements.push(format!("CREATE INDEX ON {name} (\"{}\")", column.name));
            }
            if comment != Some(&column.comment) {
                let comment = literal(&column.comment);
                statements.push(format!("COMMENT ON COLUMN {name}.\"{}\" IS {comment}", column.name));
            }
        }
        statements
    }

    /// The rows in the parameter `$1`, an array of JSON objects.
    fn sent_rows(&self) -> String {
        format!("unnest($1::text[]) AS line, jsonb_populate_record(NULL::{}, line::jsonb) AS sent", self.name)
    }

    /// Returns the statement that adds the rows in `$1`, unless their keys exist.
    pub(super) fn insert(&self) -> String {
        format!("INSERT INTO {} SELECT sent.* FROM {} ON CONFLICT DO NOTHING", self.name, self.sent_rows())
    }

    /// Returns the statement that adds or updates the rows in `$1`. It does not touch equal rows.
    pub(super) fn upsert(&self) -> String {
        let name = &self.name;
        let sent = self.sent_rows();
        let all = list(&self.columns, "");
        let key = list(self.key(), "");
        let old_key = list(self.key(), "kept.");
        let new_key = list(self.key(), "sent.");
        let [old, new, excluded] = ["kept.", "sent.", "excluded."].map(|row| list(&self.columns, row));
        format!(
            "INSERT INTO {name} ({all}) SELECT {new} FROM {sent} WHERE NOT EXISTS \
             (SELECT FROM {name} AS kept WHERE ({old_key}) = ({new_key}) AND ({old}) IS NOT DISTINCT FROM ({new})) \
             ON CONFLICT ({key}) DO UPDATE SET ({all}) = ROW({excluded})"
        )
    }

    /// Returns the statement that deletes the rows with the keys in `$1`.
    pub(super) fn delete(&self) -> String {
        let key = list(self.key(), "");
        let sent_key = list(self.key(), "sent.");
        format!("DELETE FROM {} WHERE ({key}) IN (SELECT {sent_key} FROM {})", self.name, self.sent_rows())
    }

    /// Returns the statement that deletes all rows except those with the keys in `$1`.
    pub(super) fn delete_others(&self) -> String {
        let name = &self.name;
        let key = list(self.key(), "");
        let sent_key = list(self.key(), "sent.");
        format!(
            "DELETE FROM {name} WHERE ({key}) IN (SELECT {key} FROM {name} EXCEPT SELECT {sent_key} FROM {})",
            self.sent_rows()
        )
    }
}

/// Returns a value as JSON that Postgres accepts. Otherwise, a single value would block all writes. NUL characters are
/// replaced, and numbers are limited to the range of `bigint`.
pub(super) fn storable(value: Value) -> Value {
    let text = |text: String| if text.contains('\0') { text.replace('\0', "\u{fffd}") } else { text };
    match value {
        Value::String(value) => text(value).into(),
        Value::Number(number) if number.is_u64() && !number.is_i64() => i64::MAX.into(),
        Value::Array(values) => values.into_iter().map(storable).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (text(name), storable(value))).collect()
        }
        other => other,
    }
}

/// Returns bytes as the text of a `bytea`.
pub(super) fn bytea(bytes: &[u8]) -> String {
    format!("\\x{}", hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_migration_adds_only_what_is_missing() {
        let id = Column::new("id", "bigint", "ID.");
        let name = Column::new("from", "text", r"It's a \.");
        let table = Table::new(READABLE, "site", "Sites.", vec![id], vec![name]);
        let mut existing: Existing =
            [("pangolin.site", "Sites."), ("pangolin.site.id", "ID."), ("pangolin.site.later", "")]
                .map(|(name, comment)| (name.to_owned(), comment.to_owned()))
                .into();
        assert_eq!(
            table.migration(&existing),
            [
                r#"ALTER TABLE pangolin.site ADD COLUMN "from" text"#,
                r#"COMMENT ON COLUMN pangolin.site."from" IS E'It''s a \\.'"#
            ]
        );
        existing.insert("pangolin.site.from".to_owned(), r"It's a \.".to_owned());
        assert!(table.migration(&existing).is_empty());
    }

    #[test]
    fn nul_characters_and_large_numbers_are_replaced() {
        let value = json!({ "k\0": ["x\0", u64::MAX, -1, null], "path": "C:\\u0000" });
        assert_eq!(
            storable(value),
            json!({ "k\u{fffd}": ["x\u{fffd}", i64::MAX, -1, null], "path": "C:\\u0000" })
        );
    }
}
