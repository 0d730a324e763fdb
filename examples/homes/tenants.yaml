# The first region has the leader. The second is the nearest other one, and completes the majority.
tenants:
  eu1: { regions: [weur, eeur, enam] }
  eu2: { regions: [weur, eeur, enam] }
  eu3: { regions: [weur, eeur, enam] }
  na1: { regions: [enam, wnam, weur] }
  na2: { regions: [enam, wnam, weur] }
  na3: { regions: [enam, wnam, weur] }
  as1: { regions: [apac, oc, wnam] }
  as2: { regions: [apac, oc, wnam] }
