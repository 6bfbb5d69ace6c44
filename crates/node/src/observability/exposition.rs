//! The metric families of one scrape, as Prometheus text and as rows of `accord.metrics`.
//!
//! The actors own their counters, so the node builds the families from a snapshot instead of registering shared atomics.
//!
//! Metrics are encoded by the `prometheus` crate. prometheus-client writes bucket bounds and sums as floats, and
//! readers of `/metrics` expect whole numbers.
//!
//! Latencies are recorded by hdrhistogram. `status` needs quantiles, which the histograms of the Prometheus crates
//! lack.

use super::tables::{big, text};
use cql_server::VirtualRow;
use prometheus::TextEncoder;
use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use std::fmt::Display;

/// The largest `f64` that is also an `i64`. Readers of `/metrics` parse every value as an `i64`.
const VALUE_MAX: i64 = i64::MAX - 1023;

const MICROS_PER_SECOND: f64 = 1e6;

/// The type of a metric that has a single value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// Starts at zero when the node starts and never decreases.
    Counter,
    /// A current value that can increase or decrease.
    Gauge,
}

/// Metric families, in the order in which they were added. All values are integers.
#[derive(Debug)]
pub(crate) struct List(Vec<MetricFamily>);

impl List {
    /// Starts with `accordd_build_info`, which every node reports.
    pub(super) fn new() -> Self {
        let mut list = Self(Vec::new());
        let help = "Always 1; the label has the version";
        list.add(Kind::Gauge, "accordd_build_info", &[("version", &env!("CARGO_PKG_VERSION"))], 1, help);
        list
    }

    pub(super) fn add(
        &mut self,
        kind: Kind,
        name: &str,
        labels: &[(&str, &dyn Display)],
        value: impl TryInto<i64>,
        help: &str,
    ) {
        let value = value.try_into().unwrap_or(VALUE_MAX).min(VALUE_MAX) as f64;
        let mut metric = Metric::from_label(labels.iter().map(|(name, value)| label(name, value)).collect());
        let kind = match kind {
            Kind::Counter => MetricType::COUNTER,
            Kind::Gauge => MetricType::GAUGE,
        };
        set_value(&mut metric, kind, value);
        self.push(kind, name, metric, help);
    }

    pub(super) fn counter(&mut self, name: &str, value: u64, help: &str) {
        self.add(Kind::Counter, name, &[], value, help);
    }

    pub(super) fn gauge(&mut self, name: &str, value: u64, help: &str) {
        self.add(Kind::Gauge, name, &[], value, help);
    }

    /// `buckets` has the inclusive upper bound and the cumulative count of each finite bucket.
    pub(super) fn histogram(&mut self, name: &str, buckets: &[(u64, u64)], sum: u64, count: u64, help: &str) {
        let buckets = buckets.iter().map(|(bound, below)| bucket(*bound as f64, *below)).collect();
        let mut metric = Metric::default();
        metric.set_histogram(histogram(buckets, sum as f64, count));
        self.push(MetricType::HISTOGRAM, name, metric, help);
    }

    fn push(&mut self, kind: MetricType, name: &str, metric: Metric, help: &str) {
        if let Some(family) = self.0.iter_mut().rfind(|family| family.name() == name) {
            debug_assert_eq!(family.get_field_type(), kind, "the metrics of the family {name} have one type");
            family.mut_metric().push(metric);
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(vec![metric]);
        self.0.push(family);
    }

    /// Follows the conventions of Prometheus: times are in seconds, and rates and quantiles are left to the server.
    pub(super) fn conventional(mut self) -> Self {
        self.0.retain(|family| !family.name().starts_with("accordd_last_minute_"));
        for family in self.0.iter_mut().filter(|family| family.name().contains("_microseconds")) {
            family.set_name(family.name().replace("_microseconds", "_seconds"));
            let kind = family.get_field_type();
            for metric in family.mut_metric() {
                scale_to_seconds(metric, kind);
            }
        }
        self
    }

    /// Encodes the families in the Prometheus text format, version 0.0.4.
    pub(super) fn encode(&self) -> String {
        TextEncoder.encode_to_string(&self.0).expect("every family has a name and a metric")
    }

    /// One row for each sample line of [`Self::encode`].
    pub(crate) fn rows(&self) -> Vec<VirtualRow> {
        let mut rows = Vec::new();
        for family in &self.0 {
            let kind = family.get_field_type();
            let mut add_row = |suffix: &str, labels: String, value: f64| {
                rows.push(vec![
                    ("name", text(format!("{}{suffix}", family.name()))),
                    ("labels", text(labels)),
                    ("help", text(family.help())),
                    ("kind", text(format!("{kind:?}").to_lowercase())),
                    ("value", big(value as i64)),
                ]);
            };
            for metric in family.get_metric() {
                if kind != MetricType::HISTOGRAM {
                    let labels = metric.get_label().iter().map(|pair| format!("{}=\"{}\"", pair.name(), pair.value()));
                    add_row("", Vec::from_iter(labels).join(","), value_of(metric, kind));
                    continue;
                }
                let histogram = metric.get_histogram();
                for bucket in histogram.get_bucket() {
                    add_row("_bucket", format!("le=\"{}\"", bucket.upper_bound()), bucket.cumulative_count() as f64);
                }
                let count = histogram.get_sample_count() as f64;
                add_row("_bucket", "le=\"+Inf\"".to_owned(), count);
                add_row("_sum", String::new(), histogram.get_sample_sum());
                add_row("_count", String::new(), count);
            }
        }
        rows
    }
}

fn scale_to_seconds(metric: &mut Metric, kind: MetricType) {
    if kind != MetricType::HISTOGRAM {
        return set_value(metric, kind, value_of(metric, kind) / MICROS_PER_SECOND);
    }
    let micros = metric.get_histogram();
    let buckets = micros.get_bucket().iter();
    let buckets = buckets.map(|of| bucket(of.upper_bound() / MICROS_PER_SECOND, of.cumulative_count())).collect();
    metric.set_histogram(histogram(buckets, micros.get_sample_sum() / MICROS_PER_SECOND, micros.get_sample_count()));
}

/// The value of a counter or a gauge.
fn value_of(metric: &Metric, kind: MetricType) -> f64 {
    if kind == MetricType::COUNTER { metric.get_counter().get_value() } else { metric.get_gauge().get_value() }
}

fn set_value(metric: &mut Metric, kind: MetricType, value: f64) {
    if kind == MetricType::COUNTER {
        let mut counter = Counter::default();
        counter.set_value(value);
        metric.set_counter(counter);
    } else {
        let mut gauge = Gauge::default();
        gauge.set_value(value);
        metric.set_gauge(gauge);
    }
}

fn label(name: &str, value: &dyn Display) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value.to_string());
    pair
}

fn bucket(upper_bound: f64, cumulative_count: u64) -> Bucket {
    let mut bucket = Bucket::default();
    bucket.set_upper_bound(upper_bound);
    bucket.set_cumulative_count(cumulative_count);
    bucket
}

fn histogram(buckets: Vec<Bucket>, sum: f64, count: u64) -> Histogram {
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets);
    histogram.set_sample_sum(sum);
    histogram.set_sample_count(count);
    histogram
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_server::Field;

    fn example() -> List {
        let mut list = List(Vec::new());
        list.add(Kind::Counter, "a_total", &[("x", &1), ("y", &"b")], 3, "what a is");
        list.add(Kind::Gauge, "lead_microseconds", &[], -250, "a time");
        list.add(Kind::Counter, "a_total", &[("x", &2), ("y", &"b")], 8u64 << 30, "what a is");
        list.histogram("t_microseconds", &[(127, 1), (16_777_215, 2)], 9, 3, "times");
        list.gauge("accordd_last_minute_transactions", 1, "a rate");
        list
    }

    #[test]
    fn values_and_bucket_bounds_are_written_as_integers() {
        let expected = r#"# HELP a_total what a is
# TYPE a_total counter
a_total{x="1",y="b"} 3
a_total{x="2",y="b"} 8589934592
# HELP lead_microseconds a time
# TYPE lead_microseconds gauge
lead_microseconds -250
# HELP t_microseconds times
# TYPE t_microseconds histogram
t_microseconds_bucket{le="127"} 1
t_microseconds_bucket{le="16777215"} 2
t_microseconds_bucket{le="+Inf"} 3
t_microseconds_sum 9
t_microseconds_count 3
# HELP accordd_last_minute_transactions a rate
# TYPE accordd_last_minute_transactions gauge
accordd_last_minute_transactions 1
"#;
        assert_eq!(example().encode(), expected);
    }

    #[test]
    fn the_conventional_form_scales_times_and_bounds_but_not_counts() {
        let expected = r#"a_total{x="2",y="b"} 8589934592
# HELP lead_seconds a time
# TYPE lead_seconds gauge
lead_seconds -0.00025
# HELP t_seconds times
# TYPE t_seconds histogram
t_seconds_bucket{le="0.000127"} 1
t_seconds_bucket{le="16.777215"} 2
t_seconds_bucket{le="+Inf"} 3
t_seconds_sum 0.000009
t_seconds_count 3
"#;
        let text = example().conventional().encode();
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn the_table_has_the_samples_of_the_text() {
        let line = |row: &VirtualRow| match (&row[0].1, &row[1].1, &row[4].1) {
            (Field::Text(name), Field::Text(labels), Field::Bigint(value)) => {
                format!("{name}{{{labels}}} {value}").replace("{}", "")
            }
            other => panic!("{other:?}"),
        };
        let rows = example().rows();
        let encoded = example().encode();
        let samples = Vec::from_iter(encoded.lines().filter(|line| !line.starts_with('#')));
        assert_eq!(Vec::from_iter(rows.iter().map(line)), samples);
        assert_eq!([0, 2, 3].map(|at| rows[at][3].1.clone()), ["counter", "gauge", "histogram"].map(text));
    }

    #[test]
    fn the_largest_value_parses_as_an_i64() {
        let mut list = List(Vec::new());
        list.gauge("g", u64::MAX, "much");
        let encoded = list.encode();
        let value = encoded.split_whitespace().last().and_then(|value| value.parse::<i64>().ok());
        assert!(value >= Some(VALUE_MAX), "{encoded}");
    }
}
