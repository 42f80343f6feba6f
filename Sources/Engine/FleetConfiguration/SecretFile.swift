import Credentials
import FleetModel

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension FleetConfiguration {
    /// Reads a secret from a file, such as a Docker or Kubernetes secret. Spaces and line breaks around it are removed.
    ///
    /// The secret is not stored in the configuration, so it cannot appear in output or logs that show the settings.
    ///
    /// - Parameter key: the setting that names the file, for errors.
    /// - Throws: an error that names the setting and the file, if the file cannot be read, is empty, or is not UTF-8.
    package static func secret(_ key: String, in path: String) throws(ConfigurationError) -> String {
        let place = "\(key) (\(SettingDescription.variable(of: key))): \(path)"
        guard let content = FileManager.default.contents(atPath: path) else {
            throw ConfigurationError("\(place) cannot be read; check that it exists and that this user can read it")
        }
        guard let text = String(validating: content, as: UTF8.self) else {
            throw ConfigurationError("\(place) is not UTF-8")
        }
        let secret = text.drop(while: \.isWhitespace).reversed().drop(while: \.isWhitespace).reversed()
        guard !secret.isEmpty else { throw ConfigurationError("\(place) is empty") }
        return String(secret)
    }

    /// A token or password from a setting or from a file; nil if neither is set.
    ///
    /// - Parameter group: the group of the settings, such as `admin`.
    package func secret(_ group: String, _ token: String?, _ file: String?, named name: String = "token")
        throws(ConfigurationError) -> String?
    {
        func named(_ key: String) -> String {
            "\(group).\(key) (\(SettingDescription.variable(of: "\(group).\(key)")))"
        }
        switch (token, file) {
        case (.some, .some):
            throw ConfigurationError("\(named(name)) and \(named(name + "_file")) are both set; remove one of them")
        case (let token, nil): return token
        case (nil, let path?): return try Self.secret("\(group).\(name)_file", in: path)
        }
    }

    /// The same for a secret with which this process logs in to a server. Its file is read again after a refusal.
    package func credential(_ group: String, _ token: String?, _ file: String?, named name: String = "token")
        throws(ConfigurationError) -> Credential?
    {
        guard let value = try secret(group, token, file, named: name) else { return nil }
        guard let file else { return Credential(value) }
        return Credential(value) { try Self.secret("\(group).\(name)_file", in: file) }
    }
}
