package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores"
)

// Salvage opens this disk's replica of a store, however damaged, and changes nothing. It also reports whether the
// cluster has other nodes, which may have continued without this one. The caller closes the result.
func (d *Disk) Salvage(name string) (_ *stores.Salvage, hasOthers bool, _ error) {
	log, err := d.openLog(true)
	if err != nil {
		return nil, false, err
	}
	defer log.Close() // it is only read
	config, err := d.surveyReplica(log, configGroup)
	if err != nil {
		return nil, false, err
	}
	store, err := d.storeNamed(log, &config, name)
	if err != nil {
		return nil, false, err
	}
	hasOthers = len(config.Voters)+len(config.Learners) != 1
	s, err := stores.SalvageOnDisk(d.identity.Dir(), log, store.Group)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%s has no state file of store %s", d.identity.Dir(), name)
	}
	if err != nil && hasOthers {
		err = fmt.Errorf("%w; try the disks of the other nodes", err)
	} else if err != nil {
		err = fmt.Errorf("%w; quorate recover shows whether the log can rebuild the store", err)
	}
	return s, hasOthers, err
}

// IsDamage reports whether an error of a salvage concerns one damaged event, so that the others can still be read.
func IsDamage(err error) bool { return stores.IsDamage(err) }

// storeNamed looks a store up in this disk's replica of the config store.
func (d *Disk) storeNamed(log wal.Log, config *Replica, name string) (Store, error) {
	var s Survey
	d.surveyConfig(log, &s, config)
	if i := slices.IndexFunc(s.Stores, func(s Store) bool { return s.Name == name }); i >= 0 {
		return s.Stores[i], nil
	}
	if config.Broken != "" && !config.WholeLog {
		return Store{}, fmt.Errorf("the list of stores in %s cannot be read: %s", d.identity.Dir(), config.Broken)
	}
	return Store{}, fmt.Errorf("the list of stores in %s has no store %q", d.identity.Dir(), name)
}
