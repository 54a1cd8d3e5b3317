package relay

// The code in sock*.go has the sockets of the DNS proxy. They receive packets that were sent to
// other addresses, answer from the address that the container asked, and ask servers from
// the container's address. All of it needs CAP_NET_ADMIN (IP_TRANSPARENT,
// SO_MARK) and CAP_NET_RAW.
