//! Founding, changes of members, and lost disks.

use std::sync::mpsc;
use std::time::Duration;

use coracle_raft::Body;
use coracle_replica::{ChangeError, Error, Failure, Role};

use crate::common::{Cluster, PATIENCE, free_address, until};

#[test]
fn members_and_addresses_survive_in_logs_and_in_snapshots() {
    for has_snapshots in [false, true] {
        let mut cluster = Cluster::new(
            1,
            match has_snapshots {
                true => |options| options.snapshot_period = Duration::from_millis(10),
                false => |_| {},
            },
        );
        cluster.at(1).replicate("first").unwrap();
        cluster.add(2, 1);
        cluster.add(3, 2);
        cluster.at(1).remove_member(1).unwrap();
        assert_eq!(cluster.running.remove(&1).unwrap().wait(), Err(Failure::Removed));
        for id in [2, 3] {
            assert_eq!(cluster.ids(id), [2, 3]);
            let applied = cluster.status(id).applied_index;
            until("it is saved", || !has_snapshots || cluster.status(id).snapshot_index >= applied);
            cluster.options.get_mut(&id).unwrap().members.retain(|&listed, _| listed == id);
        }
        cluster.restart_all();
        assert_eq!(cluster.at(3).replicate("second"), Ok(2));
    }
}

#[test]
fn a_member_moves_by_restarting_and_may_have_a_host_name() {
    let mut cluster = Cluster::new(2, |_| {});
    cluster.stop(2);
    let address = cluster.plan_member(2).replace("127.0.0.1", "localhost");
    cluster.options.get_mut(&2).unwrap().members.insert(2, address.clone());
    cluster.start(2);
    assert_eq!(cluster.at(1).replicate("x"), Ok(1));
    assert_eq!(cluster.status(1).members[1].address, address);
}

#[test]
fn bad_changes_are_refused_and_change_nothing() {
    // An election in the middle would make an outcome unknown.
    let mut cluster = Cluster::new(3, |options| options.election_timeout = Duration::from_secs(1));
    cluster.lead(1);
    cluster.stop(3);
    until("it is missed", || cluster.status(1).members[2].problem.is_some());
    let (replica, members) = (cluster.at(2), &cluster.options[&1].members);
    let unused = free_address().to_string();
    let cases = [
        (replica.add_member(0, &unused), ChangeError::Malformed),
        (replica.add_member(4, "no port"), ChangeError::Malformed),
        (replica.add_member(3, &unused), ChangeError::Conflict(3)),
        (replica.add_member(4, &members[&1]), ChangeError::Conflict(1)),
        (replica.add_member(4, &unused), ChangeError::NotReady(4)),
        (replica.remove_member(9), ChangeError::NotAMember(9)),
        (replica.remove_member(2), ChangeError::NoMajority(2)),
        (replica.transfer_leadership(9), ChangeError::NotAMember(9)),
        (replica.transfer_leadership(3), ChangeError::NotReady(3)),
    ];
    for (result, error) in cases {
        assert_eq!(result, Err(Error::Change(error)));
    }
    assert_eq!(replica.add_member(1, &members[&1]), Ok(()), "a repeated call");
    assert_eq!(cluster.ids(1), [1, 2, 3]);
    replica.remove_member(3).unwrap();
    replica.remove_member(2).unwrap();
    assert_eq!(cluster.at(1).remove_member(1), Err(ChangeError::LastVoter(1).into()));
    cluster.start(3);
    assert_eq!(cluster.at(3).wait(), Err(Failure::Removed), "it was down when it was removed");
}

/// Members 1 and 2 have a command that 3 lacks. With the vote of a wiped 2, it would be lost.
#[test]
fn a_wiped_member_has_no_vote_until_it_has_caught_up() {
    let mut cluster = Cluster::new(3, |_| {});
    cluster.lines(3);
    cluster.stop(3);
    cluster.at(1).replicate("acknowledged").unwrap();
    cluster.wipe(2);
    cluster.stop(1);
    let (seen, campaigns) = mpsc::channel();
    cluster.relay.pass(move |it| !matches!(it.body, Body::PreVote { .. }) || seen.send(()).is_ok());
    cluster.start(2);
    cluster.start(3);
    (0..3).for_each(|_| campaigns.recv_timeout(PATIENCE).unwrap());
    assert_eq!((cluster.status(2).role, cluster.status(3).leader), (Role::Joining, None));
    cluster.restart_all();
    assert_eq!(cluster.status(2).role, Role::Joining);
    cluster.start(1);
    cluster.await_vote(2);
    cluster.stop(1);
    assert_eq!(cluster.lines(2), ["acknowledged"]);
}

#[test]
fn a_wiped_sole_founder_rejoins_the_cluster_that_grew_from_it() {
    let mut cluster = Cluster::new(1, |_| {});
    cluster.at(1).replicate("x").unwrap();
    cluster.add(2, 1);
    cluster.add(3, 1);
    cluster.wipe(1);
    cluster.options.get_mut(&1).unwrap().election_timeout = Duration::from_secs(5);
    cluster.start(1);
    assert_eq!(cluster.lines(1), ["x"]);
}

#[test]
fn clusters_of_one_name_that_were_founded_separately_do_not_mix() {
    let mut cluster = Cluster::new(1, |options| options.change_timeout = Duration::from_secs(2));
    let address = cluster.plan_member(2);
    cluster.options.get_mut(&2).unwrap().members.remove(&1);
    cluster.start(2);
    cluster.at(1).replicate("one").unwrap();
    cluster.at(2).replicate("two").unwrap();
    assert!(cluster.at(1).add_member(2, &address).is_err());
    assert_eq!([cluster.lines(1), cluster.lines(2)], [["one"], ["two"]]);
}
