// Package relay forwards DNS questions of containers. It receives the questions that the kernel redirects,
// and checks them against policy. It sends allowed questions to the server that the container chose, from the
// container's own address. It sends the answer to the container when the addresses in it are open.
//
// A few threads handle UDP. Each has a loop with epoll and does all the work for a datagram, so a question
// needs no allocation and no change of threads. TCP is rare, and uses goroutines.
package relay
