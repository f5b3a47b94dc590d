package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores"
)

// Salvage opens this disk's replica of a store, however damaged, and changes nothing. The warnings say what this
// disk cannot prove. The caller closes the result.
func (d *Disk) Salvage(name string) (_ *stores.Salvage, warnings []string, _ error) {
	log, err := d.openLog(true)
	if err != nil {
		return nil, nil, err
	}
	defer log.Close() // it is only read
	config, err := d.surveyReplica(log, configGroup)
	if err != nil {
		return nil, nil, err
	}
	store, err := d.storeNamed(log, &config, name)
	if err != nil {
		return nil, nil, err
	}
	hasOthers := len(config.Voters)+len(config.Learners) != 1
	s, err := stores.SalvageOnDisk(d.identity.Dir(), log, store.Group)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%s has no state file of store %s", d.identity.Dir(), name)
	}
	if err != nil && hasOthers {
		return nil, nil, fmt.Errorf("%w; try the disks of the other nodes", err)
	} else if err != nil {
		return nil, nil, fmt.Errorf("%w; quorate recover shows whether the log can rebuild the store", err)
	}
	if s.Marked != "" {
		warnings = append(warnings, "the node has set this replica aside: "+s.Marked)
	}
	if hasOthers {
		warnings = append(warnings, "other nodes may have appends, deletes and erasures that this disk lacks")
	}
	if !log.WasClosed() {
		warnings = append(warnings, "the node did not stop cleanly, so if the last writes in its log are damaged, "+
			"they count as unfinished and are left out")
	}
	return s, warnings, nil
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
