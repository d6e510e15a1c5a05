//! Our whole fence beside the same fence by Ceph's own commands, by turns.

use super::*;
use crate::done;

const RATIO_MAX: f64 = 0.25;

/// Prints the times, and returns their median.
#[expect(clippy::print_stdout, reason = "the figures are the result")]
fn report(what: &str, mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    let (median, last) = (seconds[seconds.len() / 2], seconds[seconds.len() - 1]);
    println!("{what}: median {median:.2} s ({:.2} to {last:.2} s, {} runs)", seconds[0], seconds.len());
    median
}

#[tokio::test]
#[ignore = "make bench-ceph"]
async fn a_fence_takes_at_most_a_quarter_of_the_time_of_cephs_commands() {
    let site = Site::start("OSDS=2 PGS=128");
    // The commands get the names of the barrier's objects for free.
    done(site.run(revoke("a"), N1, 1).await);
    assert_eq!(site.sh("rados -p vols ls | grep ^ha-barrier | tee names | wc -l"), "128");
    let commands = format!(
        "{} sh -ec 'ceph --id ha osd blocklist add {N1} 315360000
            xargs -a names -P 8 -I% rados --id ha -p vols put % commands
            ceph --id ha osd blocklist ls | grep {N1}; rbd --id ha status vols/a'",
        site.on(MEMBER)
    );
    let (mut ours, mut theirs) = (vec![], vec![]);
    for run in 1..=std::env::var("RUNS").map_or(10, |it| name(&it)) {
        done(site.run(unblock(), N1, 10 * run).await);
        let start = Instant::now();
        done(site.run(revoke("a"), N1, 10 * run + 1).await);
        ours.push(start.elapsed().as_secs_f64());

        done(site.run(unblock(), N1, 10 * run + 2).await);
        let start = Instant::now();
        site.sh(&commands);
        theirs.push(start.elapsed().as_secs_f64());
    }
    let ratio = report("the provider", ours) / report("Ceph's commands", theirs);
    println!("ratio {ratio:.2}, at most {RATIO_MAX}");
    assert!(ratio <= RATIO_MAX);
}
