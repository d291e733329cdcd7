//! The checks of etcd.

mod member;
mod space;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use lock_etcd::EtcdOptions;

use self::member::{Member, host};
use super::failover::Failover;
use super::finding::{Finding, Strategy};

/// The checks that need the state of a member.
const CHECKS: [&str; 7] = ["topology", "version", "leader", "space", "quota", "compaction", "persistence"];

/// The strategies that can use etcd.
pub(super) const STRATEGIES: &[Strategy] = &[Strategy {
    name: "etcd",
    special: "waiters get it in order, and fencing tokens grow, unless the data is lost or restored",
}];

pub(super) async fn check(endpoints: &[String], options: &EtcdOptions) -> Vec<Finding> {
    let asked = join_all(endpoints.iter().map(|endpoint| Member::connect(endpoint, options))).await;
    let mut clusters: BTreeMap<u64, Vec<Member>> = BTreeMap::new();
    let mut findings = Vec::new();
    let mut refusing = Vec::new();
    for (endpoint, member) in endpoints.iter().zip(asked) {
        match member {
            Ok(member) => clusters.entry(member.cluster_id()).or_default().push(member),
            Err(why) => {
                // etcd says "authentication failed" or "authentication is not enabled".
                if why.contains("etcdserver: authentication") {
                    refusing.push(host(endpoint));
                }
                let finding = Finding::unchecked("endpoint", format!("{}: {why}", host(endpoint)));
                let is_denied = why.contains("permission denied");
                findings.push(if is_denied { finding.fix("use a user with the role root") } else { finding });
            }
        }
    }
    let answered = clusters.values().map(Vec::len).sum::<usize>() + refusing.len();
    findings.extend(disagreement(&clusters, refusing));
    // The other checks describe the cluster with the most endpoints.
    match clusters.into_values().max_by_key(Vec::len) {
        Some(members) => findings.extend(check_cluster(&members, endpoints.len(), answered, options).await),
        None => findings.extend(CHECKS.map(|check| Finding::unchecked(check, "no member reports its state"))),
    }
    findings
}

/// `answered` of the `named` endpoints have answered, and `members` are those of them that belong to this cluster.
async fn check_cluster(members: &[Member], named: usize, answered: usize, options: &EtcdOptions) -> Vec<Finding> {
    // A learner refuses most requests, and a member without a leader answers some of them late or never.
    let asked = members.iter().min_by_key(|member| (member.status.is_learner(), !member.has_leader()));
    let asked = asked.expect("a cluster is known by the answer of a member");
    let key = format!("{}%doctor", options.prefix);
    let (voters, alarms, quota, compaction, failover) = tokio::join!(
        count_voters(asked),
        space::alarms(asked),
        space::quota(members),
        space::compaction(asked, &key),
        failover(asked, options.request_limit)
    );
    let (led, leaderless): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.has_leader());
    let working: BTreeSet<_> =
        led.iter().filter(|member| !member.status.is_learner()).map(|member| member.id()).collect();
    let mut findings = vec![match &voters {
        Ok(voters) => topology(*voters, working.len(), named, answered),
        Err(why) => Finding::unchecked("topology", why),
    }];
    let mut versions: Vec<_> = members.iter().map(|member| member.status.version()).collect();
    versions.sort_unstable();
    versions.dedup();
    findings.extend(versions.iter().map(|found| version(found, voters.as_ref().ok().copied(), named)));
    findings.extend(leader(leaderless.iter().map(|member| member.host.clone()).collect(), led.len()));
    // With fewer than three voters there is no failover, because no majority is left without the leader.
    findings.extend(voters.is_ok_and(|voters| voters >= 3).then_some(failover));
    findings.extend(alarms.into_iter().chain(quota).chain([compaction]));
    let meaning = "every write is on the disks of a majority, unless --unsafe-no-fsync is set, which no client can see";
    findings.push(Finding::ok("persistence", "by consensus", meaning));
    findings.push(Finding::ok("clock", "not used", "a leader measures leases without the time of day"));
    findings
}

/// One finding for each cluster, if there are several. The members of a cluster have the same users, so the endpoints
/// that refuse the login count as another cluster.
fn disagreement(clusters: &BTreeMap<u64, Vec<Member>>, refusing: Vec<String>) -> Vec<Finding> {
    let mut groups: Vec<(String, Vec<String>)> = clusters
        .iter()
        .map(|(id, members)| (format!("{id:x}"), members.iter().map(|member| member.host.clone()).collect()))
        .collect();
    if !refusing.is_empty() {
        groups.push(("unknown, the login is refused".to_owned(), refusing));
    }
    if groups.len() < 2 {
        return Vec::new();
    }
    let finding = |(found, servers): (String, Vec<String>)| {
        let meaning = "the endpoints lead to different clusters, and each of them can grant the same lock";
        Finding { servers, ..Finding::danger("cluster id", found, meaning) }
            .unless("clients use different clusters")
            .fix("correct or remove the endpoints of the wrong cluster")
    };
    groups.into_iter().map(finding).collect()
}

async fn count_voters(member: &Member) -> Result<usize, String> {
    let listed = member.ask(member.client.clone().member_list()).await?;
    Ok(listed.members().iter().filter(|member| !member.is_learner()).count())
}

/// `leaderless` are the hosts that know no leader, and `led` is the number of hosts that know one.
fn leader(leaderless: Vec<String>, led: usize) -> Option<Finding> {
    if leaderless.is_empty() {
        return None;
    }
    if led == 0 {
        let meaning = "no member that answers has a leader, so no lock can be acquired or renewed through them";
        return Some(Finding::danger("leader", "none", meaning).fix("start and connect a majority of the members"));
    }
    let meaning = "a member without a leader serves no locks, so clients use the others, which have one";
    let finding = Finding::note("leader", "out of reach", meaning).fix("check the network between the members");
    Some(Finding { servers: leaderless, ..finding })
}

/// etcd does not report its election timeout. But its shortest lease is one and a half election timeouts, rounded up.
async fn failover(member: &Member, request_limit: Duration) -> Finding {
    const DEFAULT_SHORTEST: Duration = Duration::from_secs(2);

    // A follower waits for up to two timeouts. With one more for the election, that is two shortest leases.
    let after = |shortest: Duration| Failover::new(shortest.saturating_mul(2), request_limit);
    // etcd raises a ttl of one second to its shortest lease. That lease has no keys, and expires by itself.
    match member.ask(member.client.clone().lease_grant(1, None)).await {
        Ok(lease) => {
            let shortest = Duration::from_secs(lease.ttl().unsigned_abs());
            let found = format!("election timeout of at most {}ms", shortest.as_millis() * 2 / 3);
            after(shortest).finding(found)
        }
        Err(why) => after(DEFAULT_SHORTEST).unreported(why, "the default --election-timeout"),
    }
}

/// `working` of the `count` voting members have answered, and know a leader.
fn topology(count: usize, working: usize, named: usize, answered: usize) -> Finding {
    let members = if count == 1 { "1 member".to_owned() } else { format!("{count} members") };
    let meaning = format!("locks need {} of them, and hasp has reached {working} with a leader", count / 2 + 1);
    if answered < named {
        let found = format!("{members}, {answered} of the {named} in the URL answer");
        return Finding::note("topology", found, meaning).fix("check the others");
    }
    match count {
        0..3 => {
            let meaning = "while a member is down, no lock can be acquired or renewed";
            Finding::note("topology", members, meaning).fix("use three members or more")
        }
        _ if working < count => {
            Finding::note("topology", members, meaning).fix("name all members in the URL, and check them")
        }
        _ => Finding::ok("topology", members, meaning),
    }
}

/// In older versions, a leader that was stopped for longer than a ttl may revoke leases that the new leader has renewed
/// (etcd-io/etcd#15247). A single member has no successor. If the number of `voters` is unknown, the number of `named`
/// endpoints serves as an estimate.
fn version(found: &str, voters: Option<usize>, named: usize) -> Finding {
    const FIXED_IN_3_4: [u32; 3] = [3, 4, 31];
    const FLAWED_IN_3_5: Range<[u32; 3]> = [3, 5, 0]..[3, 5, 13];

    let mut numbers = found.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or(0));
    let version = [(); 3].map(|()| numbers.next().unwrap_or(0));
    let has_flaw = version < FIXED_IN_3_4 || FLAWED_IN_3_5.contains(&version);
    if has_flaw && voters.is_none() && named == 1 {
        let meaning = "if it has several members, a leader that was paused may end leases that are still renewed";
        return Finding::note("version", found, meaning).fix("upgrade to 3.4.31, 3.5.13 or newer");
    }
    if has_flaw && voters.unwrap_or(named) > 1 {
        let meaning = "a leader that was paused may end leases which its successor has renewed";
        let finding = Finding::danger("version", found, meaning).unless("a paused leader resumes and ends its lease");
        return finding.fix("upgrade to 3.4.31, 3.5.13 or newer");
    }
    Finding::ok("version", found, "locks need 3.4 or newer")
}

#[cfg(test)]
mod tests {
    use etcd_client::{Client, ConnectOptions};
    use lock_testkit::EtcdCluster;

    use super::*;
    use crate::doctor::finding::Level;

    #[tokio::test]
    async fn endpoints_of_different_clusters_are_named() {
        let clusters = [(); 2].map(|()| EtcdCluster::start().unwrap());
        let urls = clusters.each_ref().map(|cluster| cluster.member(0).url());
        let named = async |urls: &[String], options| -> BTreeMap<_, _> {
            let findings = check(urls, &EtcdOptions::new().with_client(options)).await.into_iter();
            let dangers = findings.filter(|finding| finding.level == Level::Danger);
            dangers.map(|finding| (finding.servers.concat(), finding.found)).collect()
        };
        assert!(named(&[urls[0].clone(), urls[0].clone()], ConnectOptions::new()).await.is_empty());
        let found = named(&urls, ConnectOptions::new()).await;
        for (url, cluster) in urls.iter().zip(&clusters) {
            let id = Member::connect(url, &EtcdOptions::new()).await.unwrap().cluster_id();
            assert_eq!(found[&cluster.member(0).addr().to_string()], format!("{id:x}"));
        }

        let mut root = Client::connect([&urls[0]], None).await.unwrap();
        root.user_add("root", "r", None).await.unwrap();
        root.user_grant_role("root", "root").await.unwrap();
        root.auth_enable().await.unwrap();
        let found = named(&urls, ConnectOptions::new().with_user("root", "r")).await;
        assert_eq!(found[&host(&urls[1])], "unknown, the login is refused");
    }

    #[test]
    fn a_member_without_a_leader_is_a_danger_only_if_no_other_has_one() {
        let cut_off = leader(vec!["c:2379".to_owned()], 2).unwrap();
        assert_eq!((cut_off.level, &*cut_off.servers.concat()), (Level::Note, "c:2379"));
        assert_eq!(leader(cut_off.servers, 0).unwrap().level, Level::Danger);
        assert_eq!(leader(Vec::new(), 3), None);
    }

    #[test]
    fn versions_with_a_known_flaw_endanger_a_cluster() {
        for (found, members, expected) in [
            ("3.4.23", 3, Level::Danger),
            ("3.4.30", 3, Level::Danger),
            ("3.4.31", 3, Level::Ok),
            ("3.5.0", 3, Level::Danger),
            ("3.5.12", 3, Level::Danger),
            ("3.5.13", 3, Level::Ok),
            ("3.6.0-rc.1", 3, Level::Ok),
            ("4.0.0", 3, Level::Ok),
            ("3.4.23", 1, Level::Ok),
        ] {
            assert_eq!(version(found, Some(members), 1).level, expected, "{found}, {members}");
        }
        assert_eq!(version("3.4.23", None, 1).level, Level::Note);
    }
}
