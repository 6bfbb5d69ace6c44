use sim::Layout;
use sim::latency::{Sickness::*, *};
#[test]
fn explore() {
    let var = |n: &str| std::env::var(n).unwrap_or_default();
    std::panic::set_hook(Box::new(|i| println!("{:.400}", i.to_string())));
    for s in [
        Healthy,
        Killed,
        Frozen,
        Pausing,
        Deaf,
        Mute,
        CutLink,
        FlappingLink,
        LossyLinks,
        HungDisk,
        SlowSyncs,
        SlowReads,
        AllDistant,
        AllBusy,
        AllDisksHung,
    ] {
        if !format!("{s:?}").contains(&var("S")) {
            continue;
        }
        for seed in 1..=var("N").parse().unwrap_or(3) {
            let l = match &*var("L") {
                "5" => Layout::Five,
                "4" => Layout::FourOverlapping,
                _ => Layout::Three,
            };
            let Ok(m) = std::panic::catch_unwind(|| measure(s, l, var("OFF").is_empty(), seed)) else { continue };
            let q = |f: &dyn Fn(&Request) -> bool, p: usize| {
                let mut v: Vec<_> =
                    m.requests.iter().filter(|r| f(r)).map(|r| (r.latency.unwrap_or(99999), r.sent_at)).collect();
                v.sort();
                v[(v.len() - 1) * p / 100]
            };
            println!(
                "{s:?} {} max {:?} all {:?} hot50 {} p99 {} ref {:?} sus {} rec {} {:?}",
                m.sick,
                q(&|r| r.node != m.sick, 100),
                q(&|_| true, 100),
                q(&|r| r.is_hot, 50).0,
                q(&|r| r.sent_at > 2000, 99).0,
                m.refusing,
                m.counters.get("suspicions changed"),
                m.counters.get("recovery started"),
                m.findings.iter().map(|f| (f.node.0, f.trouble)).collect::<Vec<_>>()
            );
        }
    }
}
