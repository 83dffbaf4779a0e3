//! Socket options that nix does not have.

use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};

// nix panics if the kernel returns fewer bytes than the type has, so these are the words that every version has: the
// start of `struct tcp_info`, and that of `struct tcp_bbr_info`.
sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; 18]);
sockopt_impl!(BbrBandwidth, GetOnly, libc::IPPROTO_TCP, libc::TCP_CC_INFO, [u32; 2]);
sockopt_impl!(MaxPacingRate, SetOnly, libc::SOL_SOCKET, libc::SO_MAX_PACING_RATE, u32);
