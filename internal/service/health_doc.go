package service

// The code in health*.go checks whether the backends of services answer. It also tells external
// load balancers whether this node has usable backends.
//
// One node checks each backend (fsm.View.Checker). It appends an event only when a backend
// stops answering, or answers again.
