//! The real `hactl policy` against a real member.

use super::verbs::NODE;
use crate::daemon::*;
use crate::program::*;
use policies::Policy;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_are_linted_and_edited() {
    let (_dir, daemon) = one_member().await;
    let run = |args: &[&str], editor: &str| ended(hactl(&daemon, args).env("EDITOR", editor));
    let (_, quick, _) = run(&["policy", "get", "quick"], "true");
    let mine = daemon.home.dir().join("mine.toml");
    std::fs::write(&mine, &quick).unwrap();
    let mine = mine.to_str().unwrap();
    let offline = ["--context", "/nonexistent", "policy", "lint", mine];
    assert_eq!(run(&offline, "true"), (0, format!("{mine}: valid policy\n"), String::new()));
    std::fs::write(mine, quick.replace("start_deadline = \"", "start_deadline = \"1s\" # \"")).unwrap();
    let (code, _, stdout) = run(&offline, "true");
    assert!(code == 2 && stdout.contains("takeover.start_deadline = 1s must be at least"), "{stdout}");

    let edit = ["policy", "edit", "quick", "--reason", "INC-1"];
    // Nothing is changed by who changes nothing, makes a mistake, or has no editor; what was typed is kept.
    let (code, stdout, _) = run(&edit, "true");
    assert_eq!((code, stdout.as_str()), (0, "policy quick was not edited; nothing was changed\n"));
    let (code, _, stdout) = run(&edit, "sed -i s/suspect_after/suspect_afetr/");
    assert!(code == 2 && stdout.contains("did you mean `suspect_after`?"), "{stdout}");
    let kept = stdout.lines().find_map(|line| line.strip_prefix("Your edits are saved in ")).unwrap();
    assert!(std::fs::read_to_string(kept).unwrap().contains("suspect_afetr"));
    std::fs::remove_file(kept).unwrap();
    let (code, _, stdout) = run(&edit, "false");
    assert!(code == 2 && stdout.contains("the editor `false` failed"), "{stdout}");
    let kept = stdout.lines().find_map(|line| line.strip_prefix("Your edits are saved in ")).unwrap();
    std::fs::remove_file(kept).unwrap();

    let (code, stdout, _) = run(&edit, "sed -i 's/^gray_after = .*/gray_after = \"77s\"/'");
    assert_eq!(
        (code, stdout.as_str()),
        (0, "admin set policy quick (detection.gray_after: 5s -> 77s): INC-1\n")
    );
    assert!(run(&["policy", "get", "quick"], "true").1.contains("gray_after = \"77s\""));

    // Every version has its author and reason; an earlier one comes back as a new one.
    let set = ["policy", "set", "mine", "brakes.fences_in_flight_max=1", "--reason", "for web"];
    let (code, stdout, _) = run(&set, "true");
    assert!(code == 0 && stdout.starts_with("admin set policy mine (new): for web"), "{stdout}");
    let (code, stdout, _) = run(&["policy", "rollback", "quick", "--reason", "false alarms"], "true");
    assert!(
        code == 0 && stdout.contains("(detection.gray_after: 77s -> 5s): back to version i0: false"),
        "{stdout}"
    );
    let (code, stdout, _) = run(&["policy", "rollback", "quick", "--to", "i9999", "--reason", "x"], "true");
    assert!(code == 1 && stdout.is_empty(), "{stdout}");
    let (_, stdout, _) = run(&["policy", "history", "quick"], "true");
    let heads: Vec<&str> = stdout.lines().filter(|line| line.starts_with("version")).collect();
    assert!(heads.len() == 3 && heads[0].contains("current") && heads[2].contains("built in"), "{stdout}");

    let web = NODE.to_owned() + "[[instance]]\nname = \"web\"\nnode = \"n1\"\npolicy = \"quick\"\n";
    let file = daemon.home.dir().join("web.toml");
    let apply = |web: &str| {
        std::fs::write(&file, web).unwrap();
        assert_eq!(run(&["apply", "-f", file.to_str().unwrap()], "true").0, 0);
        let (code, stdout, _) = run(&["policy", "effective", "web"], "true");
        assert_eq!(code, 0, "{stdout}");
        stdout
            .lines()
            .take(2)
            .map(|line| line.split(", version").next().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let stdout = apply(&web);
    assert_eq!(stdout, ["# web is protected by policy quick: named by the instance", "# policy quick"]);
    let windows = "acting.windows=Mon..Fri 08:00-18:00, Sat 22:00-02:00";
    let set = |name| {
        ["policy", "set", name, "applies.labels=tier=gold", windows, "spares.give_up=labels", "--reason", "x"]
    };
    assert_eq!(run(&set("gold"), "true").0, 0);
    let stdout = apply(&web.replace("policy = \"quick\"", "labels = { tier = \"gold\" }"));
    assert_eq!(stdout, ["# web is protected by policy gold: selected by label tier=gold", "# policy gold"]);
    let (code, _, stdout) = run(&set("silver"), "true");
    assert!(code == 1 && stdout.contains("policies gold and silver both match instance web"), "{stdout}");
    let (code, _, stdout) = run(&["policy", "plan", "silver", "applies.labels=tier=gold"], "true");
    assert!(code == 255 && stdout.contains("neither is more specific"), "{stdout}");
    let (code, stdout, _) = run(&["policy", "plan", "gold", "applies.labels="], "true");
    assert!(code == 1 && stdout.contains("web: gold -> cautious"), "{stdout}");
    apply(&web);
    assert_eq!(run(&["policy", "effective", "db"], "true").0, 1);

    // A change can be tried: what it would do is told, nothing is done, and the exit code says whether it would do anything.
    let try_it = ["policy", "plan", "quick", "fencing.isolation_alone=never", "fencing.power_alone=true"];
    let (code, stdout, _) = run(&try_it, "true");
    assert!(code == 1 && stdout.contains("fencing.isolation_alone: 2s -> never"), "{stdout}");
    assert!(stdout.contains("No instance, node, failover or spare would be affected"), "{stdout}");
    let (code, stdout, _) = run(&["policy", "plan", "quick", "fencing.power_alone=false"], "true");
    assert_eq!(
        (code, stdout.as_str()),
        (0, "Policy quick already has these values; nothing would change.\n")
    );
    assert_eq!(run(&["policy", "plan", "quick", "fencing.isolation_alon=never"], "true").0, 255);
    assert_eq!(run(&["coverage"], "true").0, 1, "it was never heard");
    let (code, _, stdout) = run(&["coverage", "--losing", "rack/r1"], "true");
    assert!(code == 2 && stdout.contains("no instance runs in the failure domain"), "{stdout}");

    // Nothing that protects anything is deleted, and what is deleted comes back.
    let (code, _, stdout) = run(&["policy", "delete", "quick", "--reason", "x"], "true");
    assert!(code == 1 && stdout.contains("instance web uses it"), "{stdout}");
    let (code, stdout, _) = run(&["policy", "delete", "mine", "--reason", "unused"], "true");
    assert_eq!((code, stdout.as_str()), (0, "admin deleted policy mine: unused\n"));
    assert_eq!(run(&["policy", "get", "mine"], "true").0, 1);
    let (code, stdout, _) = run(&["policy", "rollback", "mine", "--reason", "needed"], "true");
    assert!(code == 0 && stdout.contains("back to version"), "{stdout}");
    assert!(run(&["policy", "get", "mine"], "true").1.contains("fences_in_flight_max = 1"));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_member_observed_is_replayed() {
    let (_dir, daemon) = one_member().await;
    daemon.observed_a_gap().await;
    let file = daemon.home.dir().join("quick.toml");
    let quick = Policy::presets().remove(0).1;
    let hasty = quick.with([("detection.suspect_after", "1s")]).unwrap();
    let replay = |policy: &Policy| {
        std::fs::write(&file, toml::to_string(policy).unwrap()).unwrap();
        run(&daemon, &["policy", "replay", file.to_str().unwrap(), "--since", "1d"])
    };
    let (code, stdout, _) = replay(&hasty);
    assert!(code == 1 && stdout.contains("added") && stdout.contains("n1"), "{stdout}");
    assert_eq!(replay(&quick).0, 0);

    std::fs::write(&file, run(&daemon, &["policy", "get", "quick"]).1).unwrap();
    let replay = |option| run(&daemon, &["policy", "replay", file.to_str().unwrap(), option]);
    let (_, stdout, stderr) = replay("--since=1d");
    assert!(
        stdout.contains("policy quick,") && stderr.contains("no instance uses policy quick"),
        "{stdout}{stderr}"
    );
    assert!(replay("--name=cautious").1.contains("policy cautious,"));
    daemon.end().await;
}
