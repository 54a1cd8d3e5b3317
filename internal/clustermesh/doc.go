// Package clustermesh connects clusters. It has the API, the commands, and the DNS server for exported services. The exchange between the
// logs is in cluster/mesh.
package clustermesh
