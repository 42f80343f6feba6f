// What file jobs need that a bucket cannot do. The fleet refuses such jobs when they are sent.

import FleetModel

extension AppendParameters: RootParameters {
    package var abilities: [(path: String, ability: RootAbility)] { [(path, .append)] }
}

extension WriteParameters: RootParameters {
    package var abilities: [(path: String, ability: RootAbility)] { mode == nil ? [] : [(path, .mode)] }
}

extension CopyParameters: RootParameters {
    package var abilities: [(path: String, ability: RootAbility)] { mode == nil ? [] : [(to, .mode)] }
}
