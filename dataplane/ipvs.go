package dataplane

// hasIPVS reports whether kube-proxy gives the host the addresses of all services. Then the programs cannot ask the
// kernel whether an address belongs to the host.
func (d *Dataplane) hasIPVS() bool {
	l, err := d.node.Link("kube-ipvs0")
	return err == nil && l != nil
}

// followIPVS tells the programs if the result of hasIPVS has changed.
func (d *Dataplane) followIPVS() error {
	has := d.hasIPVS()
	if has == d.settings.IPVS {
		return nil
	}
	d.settings.IPVS = has
	err := d.objs.SetConfig(d.settings)
	d.objs.BumpAllGenerations()
	return err
}
