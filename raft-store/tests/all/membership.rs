//! No change of the members costs the quorum.

use crate::common::{Cluster, until};
use policies::MemberId;
use raft_store::{Member, MemberError};

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_never_ran_or_has_just_died_gets_no_vote_and_can_be_withdrawn() {
    let mut cluster = Cluster::new(1).await;
    cluster.spawn(2).await;
    cluster.spawn(3).await;
    cluster.node(3).stop().await;
    let leader = &cluster.node(1).store;
    for id in [2, 3] {
        leader.add_learner(cluster.node(id).member()).await.unwrap();
    }
    let last = cluster.propose("caught up").await;
    until("m2 has the log", || leader.progress().replicated.get(&MemberId(2)) == Some(&last)).await;
    cluster.node(2).stop().await;
    for id in [2, 3].map(MemberId) {
        assert_eq!(leader.promote(id).await, Err(MemberError::Silent(id)));
        leader.remove(id).await.unwrap();
    }
    cluster.propose("still has its quorum").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_voter_is_replaced_and_a_needed_one_is_not_removed() {
    let mut cluster = Cluster::new(3).await;
    cluster.spawn(4).await;
    let leader = &cluster.leader().await.store;
    let others: Vec<MemberId> = (1..=3).map(MemberId).filter(|id| *id != leader.me()).collect();
    let (dead, needed) = (others[0], others[1]);
    cluster.node(dead.0).stop().await;
    let (first, second) = tokio::join!(leader.remove(needed), leader.remove(dead));
    assert_eq!(first, Err(MemberError::LosesQuorum { answering: 1, voters: 2 }));
    assert_eq!(second, Err(MemberError::Busy));

    let impostor = Member { id: MemberId(4), ..cluster.node(needed.0).member() };
    assert!(matches!(leader.reach(&impostor).await, Err(MemberError::Unreachable { .. })));
    cluster.join(4).await;
    cluster.leader().await.store.remove(dead).await.unwrap();
    cluster.propose("three again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_an_interrupted_promotion_lets_three_voters_survive_a_failure() {
    let mut cluster = Cluster::new(2).await;
    cluster.spawn(3).await;
    let leader = &cluster.leader().await.store;
    leader.add_learner(cluster.node(3).member()).await.unwrap();
    let last = cluster.propose("caught up").await;
    until("m3 has the log", || leader.progress().replicated.get(&MemberId(3)) == Some(&last)).await;
    // Dropped after its first entry, as after a timeout.
    let mut promotion = Box::pin(leader.promote(MemberId(3)));
    std::future::poll_fn(move |context| match leader.members().iter().all(|it| it.voter) {
        true => std::task::Poll::Ready(()),
        false => promotion.as_mut().poll(context).map(|end| panic!("not interrupted: {end:?}")),
    })
    .await;
    cluster.propose("the joint membership is committed").await;

    cluster.leader().await.store.promote(MemberId(3)).await.unwrap();
    cluster.node(2).stop().await;
    cluster.propose("m1 and m3 are a quorum").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_stays_a_member_as_long_as_its_removal_can_be_undone() {
    let cluster = Cluster::new(3).await;
    let leader = &cluster.leader().await.store;
    let leaving = (1..=3).map(MemberId).find(|id| *id != leader.me()).unwrap();
    let before = cluster.propose("before").await;
    until("the log is shown", || leader.progress().last == Some(before)).await;

    // Dropped after its first entry, as after a timeout.
    let mut removal = Box::pin(leader.remove(leaving));
    std::future::poll_fn(move |context| match leader.progress().last > Some(before) {
        true => std::task::Poll::Ready(()),
        false => removal.as_mut().poll(context).map(|end| panic!("not interrupted: {end:?}")),
    })
    .await;
    cluster.propose("the joint membership is committed").await;
    assert!(leader.voters().contains(&leaving));

    leader.remove(leaving).await.unwrap();
    assert!(leader.members().iter().all(|it| it.id != leaving));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_in_the_member_list_when_it_returns() {
    let mut cluster = Cluster::new(1).await;
    cluster.spawn(2).await;
    cluster.node(2).stop().await;
    let leader = &cluster.node(1).store;
    for id in (2..200).map(MemberId) {
        leader.add_learner(Member { id, ..cluster.node(2).member() }).await.unwrap();
        leader.remove(id).await.unwrap();
        assert_eq!(leader.members().len(), 1);
    }
}
