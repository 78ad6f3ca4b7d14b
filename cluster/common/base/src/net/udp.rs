//! Several UDP sockets on one port, so that more than one thread can receive.
//!
//! The kernel picks the socket by the sender's IP address, with the same function as [`socket_for`]. So a caller knows
//! where replies will arrive, and peers and firewalls see one ordinary port.

use nix::libc::{self, sock_filter, sock_fprog};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// Fibonacci hashing, because addresses are often assigned at a regular stride.
const MULTIPLIER: u32 = 0x9E37_79B1;
const SHIFT: u32 = 16;

/// Which of `count` sockets receives the datagrams of `peer`.
pub fn socket_for(peer: IpAddr, count: usize) -> usize {
    let low_bits = match peer {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => address.to_bits() as u32,
    };
    (low_bits.wrapping_mul(MULTIPLIER) >> SHIFT) as usize % count
}

/// Binds `count` sockets to `address`, or one with a warning if the kernel cannot steer between them. Closing one
/// renumbers the others.
pub fn bind(address: SocketAddr, count: usize) -> io::Result<Vec<UdpSocket>> {
    // Without SO_REUSEPORT, so that it fails if another node has the port.
    let mut sockets = vec![UdpSocket::bind(address)?];
    if count > 1 {
        match bind_others(&sockets[0], count) {
            Ok(others) => sockets.extend(others),
            Err(error) => tracing::warn!(%address, %error, "cannot share a UDP port; one thread receives from it"),
        }
    }
    Ok(sockets)
}

fn bind_others(first: &UdpSocket, count: usize) -> io::Result<Vec<UdpSocket>> {
    let address = first.local_addr()?;
    setsockopt(first, sockopt::ReusePort, &true)?;
    let mut others = Vec::new();
    for _ in 1..count {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        setsockopt(&socket, sockopt::ReusePort, &true)?;
        socket.bind(&address.into())?;
        others.push(socket.into());
    }
    let mut program = steering_program(count as u32);
    let filter = sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    setsockopt(first, sockopt::AttachReusePortCbpf, &filter)?;
    Ok(others)
}

/// [`socket_for`] in classic BPF. An IPv6 socket can also receive IPv4 packets.
fn steering_program(count: u32) -> Vec<sock_filter> {
    let instruction = |code: u32, k: u32| sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let compute = |operation, operand| instruction(libc::BPF_ALU | libc::BPF_K | operation, operand);
    let load = |size: u32, at: i32| instruction(libc::BPF_LD | libc::BPF_ABS | size, (libc::SKF_NET_OFF + at) as u32);
    vec![
        // The IP version decides where the source address ends.
        load(libc::BPF_B, 0),
        compute(libc::BPF_RSH, 4),
        sock_filter { jf: 2, ..instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 4) },
        load(libc::BPF_W, 12),
        instruction(libc::BPF_JMP | libc::BPF_JA, 1),
        load(libc::BPF_W, 20),
        compute(libc::BPF_MUL, MULTIPLIER),
        compute(libc::BPF_RSH, SHIFT),
        compute(libc::BPF_MOD, count),
        instruction(libc::BPF_RET | libc::BPF_A, 0),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::net::{Ipv4Addr, Ipv6Addr};
    use std::time::Duration;

    fn assert_arrives(sockets: &[UdpSocket], from: IpAddr) -> usize {
        let to = sockets[0].local_addr().unwrap();
        UdpSocket::bind((from, 0)).unwrap().send_to(b"x", (to.ip().to_canonical(), to.port())).unwrap();
        let index = socket_for(from, sockets.len());
        sockets[index].set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        assert_eq!(sockets[index].recv_from(&mut [0]).unwrap().1.ip().to_canonical(), from);
        index
    }

    #[test]
    fn the_kernel_picks_the_predicted_socket() {
        let has_ipv6 = UdpSocket::bind("[::1]:0").is_ok();
        let mapped = has_ipv6.then(|| IpAddr::V6(Ipv4Addr::LOCALHOST.to_ipv6_mapped()));
        for count in 1..=8 {
            for ip in [IpAddr::V4(Ipv4Addr::LOCALHOST)].into_iter().chain(mapped) {
                let sockets = bind((ip, 0).into(), count).unwrap();
                let used: BTreeSet<_> = (0..64).map(|n| assert_arrives(&sockets, [127, 0, n, 1].into())).collect();
                assert_eq!(used.len(), count);
            }
            if has_ipv6 {
                let ip = IpAddr::V6(Ipv6Addr::LOCALHOST);
                assert_arrives(&bind((ip, 0).into(), count).unwrap(), ip);
            }
        }
    }

    #[test]
    fn another_node_cannot_take_a_share_of_the_port() {
        let sockets = bind((Ipv4Addr::LOCALHOST, 0).into(), 4).unwrap();
        assert_eq!(bind(sockets[0].local_addr().unwrap(), 4).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
