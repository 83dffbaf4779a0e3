//! Remembers the name for which the instance got an address, so that its connections are counted by name.
//!
//! Names can share an address, so this is a guess, and no policy depends on it.

use hickory_proto::op::Message;
use hickory_proto::rr::RData;
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::rc::Rc;

/// Addresses in each of the two generations.
const GENERATION_MAX: usize = 512;

type Generation = HashMap<Ipv4Addr, Rc<str>>;

/// The latest name of each address that was recently resolved or used.
#[derive(Debug, Default)]
pub(crate) struct ResolvedNames {
    current: RefCell<Generation>,
    previous: RefCell<Generation>,
}

impl ResolvedNames {
    /// Takes the response to a query for `name`. Aliases don't matter: an egress rule names what the program asks for.
    pub(crate) fn note(&self, name: &str, response: &[u8]) {
        let Ok(response) = Message::from_vec(response) else { return };
        let name = Rc::<str>::from(name);
        for record in &response.answers {
            if let RData::A(address) = &record.data {
                self.insert(address.0, Rc::clone(&name));
            }
        }
    }

    /// The name of `host`, if it is an address that has one.
    pub(super) fn name_of(&self, host: &str) -> Option<Rc<str>> {
        let address = host.parse().ok()?;
        let known = |generation: &RefCell<Generation>| generation.borrow().get(&address).cloned();
        let name = known(&self.current).or_else(|| known(&self.previous))?;
        // Programs keep using an address long after its lookup.
        self.insert(address, Rc::clone(&name));
        Some(name)
    }

    fn insert(&self, address: Ipv4Addr, name: Rc<str>) {
        let mut current = self.current.borrow_mut();
        current.insert(address, name);
        if current.len() >= GENERATION_MAX {
            self.previous.replace(std::mem::take(&mut current));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use hickory_proto::op::OpCode;
    use hickory_proto::rr::Record;

    fn response(address: Ipv4Addr) -> Vec<u8> {
        let mut response = Message::response(1, OpCode::Query);
        response.add_answer(Record::from_rdata(
            "cdn.example.".parse().unwrap(),
            30,
            RData::A(address.into()),
        ));
        response.to_vec().unwrap()
    }

    #[test]
    fn an_address_has_its_latest_name_while_it_is_used() {
        let names = ResolvedNames::default();
        names.note("unused.example", &response(Ipv4Addr::new(192, 0, 2, 2)));
        for name in ["old.example", "new.example"] {
            names.note(name, &response(Ipv4Addr::new(192, 0, 2, 1)));
        }
        names.note("broken.example", b"\0");
        for bits in 0..2000 {
            names.note("other.example", &response(Ipv4Addr::from_bits(bits)));
            assert_eq!(names.name_of("192.0.2.1").as_deref(), Some("new.example"));
        }
        assert_eq!(names.name_of("192.0.2.2"), None);
    }
}
