//! The mapping of hosts to machine rooms (`assignment.rooms`). Only a Kafka consumer reports its room, as its rack.

use std::net::IpAddr;

/// An ordered list of machine rooms.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MachineRooms(Vec<(String, Vec<Member>)>);

/// A member of a room.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Member {
    /// All addresses with a common prefix.
    Network { first: u128, prefix_bits: u32 },
    /// A host name.
    Host(String),
}

impl MachineRooms {
    /// Parses `room=member,member; room=member`, where a member is an address, a network such as `10.1.0.0/16` or a
    /// host name. Returns `None` for invalid text. Empty text has no rooms.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let rooms = text.split(';').map(str::trim).filter(|room| !room.is_empty());
        rooms.map(parse_room).collect::<Option<Vec<_>>>().map(Self)
    }

    /// The index of the first room that contains the host, given by address or name.
    #[must_use]
    pub fn room_of(&self, host: &str) -> Option<usize> {
        let address = host.parse().ok().map(bits);
        let is_in = |member: &Member| match member {
            Member::Network { first, prefix_bits } => {
                address.is_some_and(|address| has_same_prefix(*first, address, *prefix_bits))
            }
            Member::Host(name) => name.eq_ignore_ascii_case(host),
        };
        self.0.iter().position(|(_, members)| members.iter().any(is_in))
    }

    /// The index of the first room with this name.
    #[must_use]
    pub fn room_named(&self, name: &str) -> Option<usize> {
        self.0.iter().position(|(room, _)| room == name)
    }
}

fn parse_room(room: &str) -> Option<(String, Vec<Member>)> {
    let (name, members) = room.split_once('=')?;
    (!name.trim().is_empty()).then_some(())?;
    let members = members.split(',').map(|member| parse_member(member.trim())).collect::<Option<_>>()?;
    Some((name.trim().to_owned(), members))
}

fn parse_member(text: &str) -> Option<Member> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(Member::Network { first: bits(address), prefix_bits: 128 });
    }
    if let Some((address, prefix_bits)) = text.split_once('/') {
        let address: IpAddr = address.parse().ok()?;
        let prefix_bits: u32 = prefix_bits.parse().ok()?;
        // Convert to the prefix length of the IPv4-mapped IPv6 address.
        let prefix_bits = if address.is_ipv4() { prefix_bits.checked_add(96)? } else { prefix_bits };
        return (prefix_bits <= 128).then_some(Member::Network { first: bits(address), prefix_bits });
    }
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-' | '_');
    let is_name = !text.is_empty() && text.chars().all(is_of_name);
    is_name.then(|| Member::Host(text.to_owned()))
}

/// The address as IPv6 bits; IPv4 addresses are mapped.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn has_same_prefix(one: u128, other: u128, prefix_bits: u32) -> bool {
    (one ^ other).checked_shr(128 - prefix_bits).unwrap_or(0) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_belongs_to_first_matching_machine_room() {
        let rooms =
            MachineRooms::parse("east=10.1.0.0/16,10.9.9.9,fd00:1::/32; west = 10.0.0.0/8, node-2.example ;").unwrap();
        for (host, room) in [
            ("10.1.2.3", Some(0)),
            ("10.9.9.9", Some(0)),
            ("10.9.9.8", Some(1)),
            ("::ffff:10.1.2.3", Some(0)),
            ("fd00:1:2::3", Some(0)),
            ("fd00:2::1", None),
            ("11.1.2.3", None),
            ("Node-2.example", Some(1)),
            ("node-3.example", None),
            ("", None),
        ] {
            assert_eq!(rooms.room_of(host), room, "{host}");
        }
        let everywhere = MachineRooms::parse("all=0.0.0.0/0,::/0").unwrap();
        assert_eq!((everywhere.room_of("1.2.3.4"), everywhere.room_of("fd00::1")), (Some(0), Some(0)));
        assert_eq!(MachineRooms::parse("").unwrap().room_of("10.1.2.3"), None);
    }

    #[test]
    fn invalid_machine_room_is_rejected() {
        for text in
            ["east", "=10.0.0.0/8", "east=", "east=10.0.0.0/33", "east=fd00::/129", "east=a b", "east=x/8", "e=::1/x"]
        {
            assert_eq!(MachineRooms::parse(text), None, "{text}");
        }
    }
}
