//! Writes the response to a scrape in the text format of Prometheus. Only this module creates metrics of the `prometheus` crate.

use prometheus::{
    Encoder as _, GaugeVec, IntCounterVec, Opts, Registry, TextEncoder,
    core::{Collector, Desc, Describer as _},
    proto::{Bucket, Histogram, LabelPair, Metric, MetricFamily, MetricType},
};

use crate::watching::traffic::Latencies;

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

    /// Adds a family of histograms. Its name must end with `_seconds`.
    pub(super) fn histograms(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        values: Values<'_, Latencies>,
    ) -> Result<(), prometheus::Error> {
        let names = labels.iter().map(|label| (*label).to_owned()).collect();
        let description = Opts::new(name, help).variable_labels(names).describe()?;
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(MetricType::HISTOGRAM);
        for (texts, latencies) in values {
            let pairs = labels.iter().zip(texts).map(|(name, value)| label_pair(name, value));
            let mut metric = Metric::from_label(pairs.collect());
            metric.set_histogram(histogram(&latencies));
            family.mut_metric().push(metric);
        }
        self.registry.register(Box::new(CountedFamily { description, family }))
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

/// A family whose values are already counted. The histograms of the crate accept only single observations.
struct CountedFamily {
    description: Desc,
    family: MetricFamily,
}

impl Collector for CountedFamily {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.description]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        vec![self.family.clone()]
    }
}

fn label_pair(name: &str, value: &str) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value.to_owned());
    pair
}

fn histogram(latencies: &Latencies) -> Histogram {
    let buckets = latencies.cumulative().map(|(bound, count)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound.as_secs_f64());
        bucket.set_cumulative_count(count);
        bucket
    });
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(latencies.count());
    histogram.set_sample_sum(latencies.sum().as_secs_f64());
    histogram
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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

    #[test]
    fn a_bucket_contains_all_latencies_up_to_its_bound() {
        let mut latencies = Latencies::default();
        for millis in [5, 6, 489, 61_000] {
            latencies.add(Duration::from_millis(millis));
        }
        let page = Page::default();
        page.histograms("a_seconds", "Measures a.", &["way"], vec![(vec!["one"], latencies)]).unwrap();
        page.histograms("b_seconds", "Has no values.", &["way"], Vec::new()).unwrap();
        let text = String::from_utf8(page.finish().unwrap()).unwrap();
        for line in [
            "# TYPE a_seconds histogram",
            r#"a_seconds_bucket{way="one",le="0.005"} 1"#,
            r#"a_seconds_bucket{way="one",le="0.01"} 2"#,
            r#"a_seconds_bucket{way="one",le="0.25"} 2"#,
            r#"a_seconds_bucket{way="one",le="60"} 3"#,
            r#"a_seconds_bucket{way="one",le="+Inf"} 4"#,
            r#"a_seconds_sum{way="one"} 61.5"#,
            r#"a_seconds_count{way="one"} 4"#,
        ] {
            assert!(text.lines().any(|known| known == line), "{line} in {text}");
        }
        assert!(!text.contains("b_seconds"), "{text}");
    }
}
