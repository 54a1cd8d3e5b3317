// Package linux compares varve with Linux. It generates conversations, and plays each one on two clusters with the
// same addresses. One has varve. The other has routes, the real kube-proxy, and the reference plugins ptp and portmap.
// The programs at both ends must see the same, except as docs/networking/linux.md says.
//
// The tests need micromamba and the build tag apiserver.
package linux
