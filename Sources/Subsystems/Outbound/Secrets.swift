import CurlClient
import FleetModel

/// # Outbound
///
/// What the subsystems that call hosts and run programs share: secrets, and the meaning of HTTP statuses.
///
/// ```
///  "secrets": {"Authorization": "Bearer {github}"} ──▶ Secrets: is it bound to this target? ──▶ host or program
///                                        result, log, file ◀── SecretMask: asterisks ◀─────────────┘
/// ```
///
/// `Secrets` has the values of the setting `worker.secrets`. Each is bound to its *targets*: origins and programs.
package struct Secrets: Sendable {
    private struct Secret {
        let value: String
        /// Origins as ``CurlURL/origin`` writes them, and absolute paths.
        let targets: Set<String>
    }

    private var secrets: [String: Secret] = [:]

    /// A shorter value would be masked in texts that contain it by chance.
    private static let valueBytesMin = 8
    private static let perJobMax = 16

    /// No secrets.
    package init() {}

    /// - Parameters:
    ///   - entries: `NAME=SOURCE TARGET…`. Errors do not quote them, because somebody may have written a value there.
    ///   - read: returns the value of a source.
    package init(_ entries: [String], read: (_ source: String) throws -> String) throws {
        for (index, entry) in entries.enumerated() {
            guard let match = entry.wholeMatch(of: /([A-Za-z0-9_.-]+)=((?:file|env):\S+) +(\S.*)/) else {
                throw InvalidSetting(
                    "entry \(index + 1) must be NAME=file:PATH or NAME=env:VARIABLE, followed by its hosts and programs"
                )
            }
            let (name, value) = (String(match.1), try read(String(match.2)))
            guard secrets[name] == nil else {
                throw InvalidSetting("'\(name)' has two entries; list all its hosts and programs in one")
            }
            guard value.utf8.count >= Self.valueBytesMin, !value.utf8.contains(0) else {
                throw InvalidSetting(
                    "the value of '\(name)' must have at least \(Self.valueBytesMin) bytes, and no NUL")
            }
            // Hosts and programs return other characters in too many encodings for the mask to find them.
            guard value.unicodeScalars.allSatisfy(\.isASCII) else {
                throw InvalidSetting(
                    "the value of '\(name)' must have only ASCII characters, or it cannot be masked; choose another value"
                )
            }
            secrets[name] = Secret(value: value, targets: Set(try match.3.split(separator: " ").map(Self.target)))
        }
    }

    private static func target(_ text: Substring) throws(InvalidSetting) -> String {
        if text.hasPrefix("/") { return String(text) }
        guard let match = text.wholeMatch(of: #/(https?://)?([^/?\#*@]+)/?/#),
            let origin = origin(of: "\(match.1 ?? "https://")\(match.2)")
        else {
            throw InvalidSetting(
                "'\(text)' must be a host such as example.org or http://10.0.0.1:8080, or the absolute path of a program"
            )
        }
        return origin
    }

    private static func origin(of url: String) -> String? {
        try? CurlURL(url).origin
    }

    // MARK: The member `secrets` of a job

    /// - Parameter names: what the names of the map are, such as `headers`.
    package static func schema(for names: String) -> JSONSchema {
        .map(
            of: .string(),
            description: "\(names) with a secret of the worker, whose name is in braces, such as Bearer {github}")
    }

    /// - Parameter taken: the names of the job's other headers or variables.
    package static func check(_ templates: [String: String]?, beside taken: [String]) throws(InvalidParameters) {
        guard let templates else { return }
        guard templates.count <= perJobMax else {
            throw InvalidParameters("'secrets' can have at most \(perJobMax) members")
        }
        for (name, template) in templates {
            guard parts(of: template) != nil else {
                throw InvalidParameters(
                    "'secrets.\(name.prefix(80))' must have the name of one secret in braces, such as Bearer {github}")
            }
            if taken.contains(where: { $0.lowercased() == name.lowercased() }) {
                throw InvalidParameters(
                    "'\(name.prefix(80))' is set both with a secret and without; remove one of them")
            }
        }
    }

    /// Like ``check(_:beside:)``, and refuses headers that could take a secret to another host.
    package static func check(_ templates: [String: String]?, headers: [String: String]?) throws(InvalidParameters) {
        guard let templates, !templates.isEmpty else { return }
        let plain = Array((headers ?? [:]).keys)
        try check(templates, beside: plain)
        // A browser keeps Referer after a redirect, and shows it to scripts as `document.referrer`.
        if let name = templates.keys.first(where: { !HeaderRules.staysWithOrigin($0) || $0.lowercased() == "referer" })
        {
            throw InvalidParameters("'\(name)' cannot have a secret, because it follows redirects; use another header")
        }
        // A server that serves several sites chooses one by this header.
        if (plain + templates.keys).contains(where: { $0.lowercased() == "host" }) {
            throw InvalidParameters("a job with 'secrets' cannot set the header Host; put the host into the URL")
        }
    }

    private static func parts(of template: String) -> (before: Substring, name: String, after: Substring)? {
        template.wholeMatch(of: /([^{}]*)\{([A-Za-z0-9_.-]{1,200})\}([^{}]*)/).map { ($0.1, String($0.2), $0.3) }
    }

    /// The job's headers or variables, and those of its member `secrets` with the values filled in.
    ///
    /// - Parameter target: the URL or the path of the program that gets them.
    package func adding(_ templates: [String: String]?, to plain: [String: String]?, for target: String)
        throws(JobFailure) -> [String: String]
    {
        var all = plain ?? [:]
        for (member, template) in templates ?? [:] {
            let (before, name, after) = Self.parts(of: template) ?? ("", "", "")
            guard let secret = secrets[name] else {
                throw JobFailure(
                    .permanent, code: "secret.unknown",
                    message: "this worker has no secret '\(name)'; "
                        + (secrets.keys.closest(to: name).map { "did you mean '\($0)'?" } ?? "add it to worker.secrets")
                )
            }
            let target = Self.origin(of: target) ?? target
            guard secret.targets.contains(target) else {
                throw JobFailure(
                    .permanent, code: "secret.not-allowed",
                    message: "the secret '\(name)' is not bound to \(target.prefix(300)); "
                        + "to allow it, add that to the secret's entry in worker.secrets")
            }
            all[member] = before + secret.value + after
        }
        return all
    }

    /// Masks all secrets.
    package var mask: SecretMask { SecretMask(secrets.values.map(\.value)) }

    /// Masks the secrets that are bound to the host of a URL. A host can return a secret that an earlier job has sent, so it does
    /// not matter which ones this job names.
    package func mask(for url: String) -> SecretMask {
        if secrets.isEmpty { return mask }
        let target = Self.origin(of: url) ?? url
        return SecretMask(secrets.values.filter { $0.targets.contains(target) }.map(\.value))
    }
}
