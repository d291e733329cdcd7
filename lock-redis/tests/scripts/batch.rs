//! The loop that runs a script for many locks. Its model is the same requests, one after another.

use lock_redis::lab::{Shortcut, TOKEN_SCRIPTS};

use crate::data::{Data, FENCE, LOCK, Value};
use crate::server::{Request, Server, play};

fn batch_of(requests: &[Request]) -> Request {
    with_shortcut(Shortcut::default(), requests)
}

pub(crate) fn with_shortcut(shortcut: Shortcut, requests: &[Request]) -> Request {
    let first = &requests[0];
    let is_common = |at: &usize| requests.iter().all(|request| request.args[*at] == first.args[*at]);
    let signs: String = (0..first.args.len()).map(|at| if is_common(&at) { '=' } else { '+' }).collect();
    let (common, differing): (Vec<_>, Vec<_>) = (0..first.args.len()).partition(is_common);
    let mut batch = Request::new(shortcut.batch(first.script).leak(), &[], &[&requests.len(), &signs]);
    batch.args.extend(common.iter().map(|&at| first.args[at].clone()));
    for request in requests {
        batch.keys.extend_from_slice(&request.keys);
        batch.args.extend(differing.iter().map(|&at| request.args[at].clone()));
    }
    batch
}

/// How many commands a batch calls that acquires two free locks.
pub(crate) fn commands_for_two_locks(acquire: &Request) -> usize {
    let mut other = acquire.clone();
    other.keys.iter_mut().for_each(|key| key.push('2'));
    Server::start().run(&Data::new(), &batch_of(&[acquire.clone(), other])).commands.len()
}

#[test]
fn a_batch_does_what_its_requests_do_one_after_another() {
    let mut server = Server::start();
    play(2, |data, rng, _| {
        data.disturb(rng, &[Value::hash(&[("other", "1")])]);
        let script = if rng.bool() { TOKEN_SCRIPTS.acquire } else { TOKEN_SCRIPTS.renew };
        let requests = (0..rng.u8(1..5)).map(|_| {
            let keys = if rng.bool() { [LOCK, FENCE] } else { ["lock2", "fence2"] };
            Request::new(script, &keys, &[&rng.char('a'..='b'), &(10 * rng.u8(1..3)), &90, &rng.u8(..2)])
        });
        let requests: Vec<_> = requests.collect();
        let together = server.run(data, &batch_of(&requests));
        let mut answers = Vec::new();
        for request in &requests {
            let alone = server.run(data, request);
            answers.push(alone.answer.replace("WRONGTYPE", "nil"));
            *data = alone.data;
        }
        assert_eq!((together.answer, &together.data), (answers.join(" "), &*data));
    });
}

#[test]
fn an_error_becomes_nil_and_the_other_locks_keep_their_answers() {
    let script = "
        if ARGV[1] == 'raises' then error('ERR') end
        return ({number = 0, list = {1, 2}, fails = redis.error_reply('ERR no')})[ARGV[1]]";
    let requests = ["raises", "number", "fails", "nothing", "list"].map(|case| Request::new(script, &[LOCK], &[&case]));
    assert_eq!(Server::start().run(&Data::new(), &batch_of(&requests)).answer, "nil 0 nil nil 1 2");
}
