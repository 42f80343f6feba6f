import FleetModel
import SubsystemKit

/// The member `save_sign_in` of a script.
package struct SignInOptions: Codable, Sendable, Hashable {
    package var name: String
    /// How long later jobs can use it.
    package var ttlSeconds: Int?
    /// When absent, those of the script's URLs and of its last page.
    package var origins: [String]?

    enum CodingKeys: String, CodingKey {
        case name, origins
        case ttlSeconds = "ttl_seconds"
    }

    static let ttlSecondsDefault = 86_400
    static let ttlSecondsMax = 90 * 86_400
    static let originsMax = 20

    static let schema = JSONSchema.object(
        [
            "name": .string(
                description: "an earlier sign-in with this name is replaced", format: "gaia-save-sign-in",
                lengthMax: 200),
            "ttl_seconds": .integer(
                description: "how long later jobs can use it; \(ttlSecondsDefault) when absent", min: 1,
                max: ttlSecondsMax),
            "origins": .array(
                of: .string(format: "uri"),
                description:
                    "where it can be used, such as https://example.org; when absent, the origins of the script's URLs and of its last page"
            ),
        ], required: ["name"], additional: false,
        description: "after the last step, save the cookies and storage for jobs that have this name in page.sign_in")

    static func check(name: String?, _ member: String) throws(InvalidParameters) {
        guard let name, !SettingEntry.isName(name) else { return }
        throw InvalidParameters("'\(member)' must have 1 to 200 letters, digits and the marks _.-")
    }

    static func cannotEvaluate(_ member: String) -> InvalidParameters {
        InvalidParameters(
            "'\(member)' could read the cookies and storage of the sign-in; a job that saves or uses one cannot evaluate. "
                + "Use the step read, or 'want' in a visit")
    }

    fileprivate func validate() throws(InvalidParameters) {
        try Self.check(name: name, "save_sign_in.name")
        try ParameterCheck.range(ttlSeconds, "save_sign_in.ttl_seconds", 1...Self.ttlSecondsMax)
        guard let origins else { return }
        guard (1...Self.originsMax).contains(origins.count) else {
            throw InvalidParameters("'save_sign_in.origins' must have 1 to \(Self.originsMax) members")
        }
        for origin in origins {
            try PageURL.check(origin, "save_sign_in.origins")
            guard PageURL.comparable(origin) == PageURL.origin(origin).map({ "\($0)/" }), !origin.contains("*") else {
                throw InvalidParameters(
                    "'save_sign_in.origins' takes only a scheme, a host and a port, such as https://example.org")
            }
        }
    }
}

extension ScriptParameters {
    /// Refuses a script that could read a sign-in, move it out of its bounds, or save one that has failed.
    func validateSignIns() throws(InvalidParameters) {
        guard saveSignIn != nil || page?.signIn != nil else { return }
        if let index = steps.firstIndex(where: { $0.action.kind == .evaluate }) {
            throw SignInOptions.cannotEvaluate("steps.\(index)")
        }
        guard let saveSignIn else { return }
        try saveSignIn.validate()
        if let used = page?.signIn, used != saveSignIn.name || saveSignIn.origins != nil {
            throw InvalidParameters(
                "'save_sign_in' can only renew the sign-in of 'page.sign_in'; give the same name, and no 'origins'")
        }
        var isProved = false
        for step in steps {
            switch step.action {
            case .typePassword: isProved = false
            // The page of a failed sign-in lacks an element too.
            case .wait(.selector(_, .hidden)): break
            case .wait(.selector), .wait(.text), .goto(_, .selector, _): isProved = true
            default: break
            }
        }
        guard isProved else {
            throw InvalidParameters(
                "'save_sign_in' would also save a sign-in that has failed; after the password, add a step that waits for "
                    + "a selector or a text that only a signed-in user gets. The state hidden does not count")
        }
    }
}
