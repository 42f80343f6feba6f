import AllFeatures
import FleetHost
import FleetTestKit
import Testing

extension Trait where Self == Needs {
    /// All features, as the program `gaia` has them. `./gaia test` builds that program for a target that names this trait.
    package static var wholeProduct: Needs { Needs("all", .standard) }

    /// The engine, the schemas that `gaia` always has, and these features.
    package static func features(_ names: String...) -> Needs {
        let all = Features.standard.all.map(\.name)
        precondition(names.allSatisfy(all.contains), "choose from \(all)")
        do {
            return Needs(
                names.joined(separator: " "), try Features.standard.without(all.filter { !names.contains($0) }))
        } catch {
            preconditionFailure("\(error)")
        }
    }
}

extension Needs {
    fileprivate init(_ name: String, _ features: Features) {
        self.init(
            name: name, schemas: features.schemas, duties: { try features.duties(features.load([:]))($0) },
            topology: features.addedTopology)
    }
}
