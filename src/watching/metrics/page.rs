//! Writes the response to a scrape in the text format of Prometheus. Only this module creates metrics of the `prometheus` crate.

use prometheus::{Encoder as _, GaugeVec, IntCounterVec, Opts, Registry, TextEncoder};

/// The media type of [`Page::finish`].
pub(super) const MEDIA_TYPE: &str = prometheus::TEXT_FORMAT;

/// The metric families of one scrape. Each scrape creates them again, so that they don't contain removed sites and nodes.
#[derive(Default)]
pub(super) struct Page {
    registry: Registry,
}

/// The values of a family, each with the values of its labels.
pub(super) type Values<'a, T> = Vec<(Vec<&'a str>, T)>;

impl Page {
    /// Adds a family of counters. Its name must end with `_total`.
    pub(super) fn counters(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        values: Values<'_, u64>,
    ) -> Result<(), prometheus::Error> {
        let family = IntCounterVec::new(Opts::new(name, help), labels)?;
        for (labels, value) in values {
            family.get_metric_with_label_values(&labels)?.inc_by(value);
        }
        self.registry.register(Box::new(family))
    }

    /// Adds a family of gauges.
    pub(super) fn gauges(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        values: Values<'_, f64>,
    ) -> Result<(), prometheus::Error> {
        let family = GaugeVec::new(Opts::new(name, help), labels)?;
        for (labels, value) in values {
            family.get_metric_with_label_values(&labels)?.set(value);
        }
        self.registry.register(Box::new(family))
    }

    /// Adds a counter without labels.
    pub(super) fn counter(&self, name: &str, help: &str, value: u64) -> Result<(), prometheus::Error> {
        self.counters(name, help, &[], vec![(vec![], value)])
    }

    /// Adds a gauge without labels.
    pub(super) fn gauge(&self, name: &str, help: &str, value: f64) -> Result<(), prometheus::Error> {
        self.gauges(name, help, &[], vec![(vec![], value)])
    }

    /// Returns the response.
    pub(super) fn finish(&self) -> Result<Vec<u8>, prometheus::Error> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_help_type_and_one_line_for_each_value() {
        let page = Page::default();
        page.counters("a_total", "Counts a.", &["way"], vec![(vec!["one"], 3), (vec!["two\"\n"], 0)])
            .unwrap();
        page.gauge("b", "How much b.", 0.5).unwrap();
        let text = String::from_utf8(page.finish().unwrap()).unwrap();
        let expected = "# HELP a_total Counts a.\n# TYPE a_total counter\na_total{way=\"one\"} 3\n\
                      a_total{way=\"two\\\"\\n\"} 0\n# HELP b How much b.\n# TYPE b gauge\nb 0.5\n";
        assert_eq!(text, expected);
    }
}
