// Package dns is the DNS proxy of a node. It decides for which names a container may ask which servers
// (judge), forwards allowed questions (package relay), and stores the addresses in the answers (keeper): in
// its journal's backlog and in the kernel's map `fqdn`, before the container gets the answer. It is a separate process
// that also works without an agent. Package internal/proxy/link has the interface between the two.
//
//	            question                              answer
//	container ----------> relay ----------> server ----------> relay ----------> container
//	                        | judge                              | keeper
//	                        v                                    v
//	              maps of policy, rules file              backlog, then map `fqdn`
package dns
