// Package clustermesh is the feature that connects clusters. Its subpackages have the API (meshapi), the commands (meshcmd), and the
// DNS server for exported services (clustersetdns). The exchange between the logs is in cluster/mesh.
package clustermesh
