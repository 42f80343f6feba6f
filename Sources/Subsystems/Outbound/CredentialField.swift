import CurlClient
import FleetModel

/// A credential that goes into a field of a form, of a JSON body or of a query.
///
/// A server treats a field as data: at another URL it could store it as a comment, or return it. So the setting fixes the URL, no
/// redirect takes the field along, and the job cannot send a second field with the same name, which a server could join to the first.
struct CredentialField: Sendable {
    enum Place: Sendable { case form, json, query }

    let place: Place
    let url: CurlURL
    /// The field's name. In JSON, the names of the objects around it come first.
    private let path: [String]
    /// The parameters that a job can add to the query of the URL.
    private let parameters: [String]

    private var name: String { path[path.count - 1] }

    init(_ place: Place, _ entry: SettingEntry) throws(InvalidSetting) {
        let name = try entry.requiredText("name")
        (self.place, url, parameters) = (place, try entry.url("url"), try entry.list("parameters"))
        // A JSON Pointer (RFC 6901), such as /user/password.
        path =
            place == .json && name.hasPrefix("/")
            ? name.dropFirst().split(separator: "/", omittingEmptySubsequences: false).map {
                $0.replacing("~1", with: "/").replacing("~0", with: "~").description
            } : [name]
        let fixed = Self.parts(of: url).query.map(Self.name(ofParameter:))
        if parameters.contains(where: { $0 == name || fixed.contains($0) }) {
            throw entry.invalid("parameters", "cannot have the credential's own field, or a parameter that 'url' has")
        }
    }

    /// Why the request cannot get this field; nil if it can. It is the end of a sentence about the credential.
    func obstacle(in request: CurlRequest, to target: CurlURL) -> String? {
        let (own, asked) = (Self.parts(of: url), Self.parts(of: target))
        guard target.origin == url.origin, asked.path == own.path, asked.query.starts(with: own.query) else {
            return "goes only to \(url.text); use exactly that URL"
        }
        for parameter in asked.query.dropFirst(own.query.count) {
            let name = Self.name(ofParameter: parameter)
            // Some servers also split a query at semicolons.
            guard parameters.contains(name), !parameter.contains(";") else {
                return "does not allow the parameter '\(name.prefix(80))' in the URL, or a semicolon in it; "
                    + "the entry's 'parameters' lists those that it allows"
            }
        }
        guard place == .query else { return obstacle(inBodyOf: request) }
        // Servers often copy the query into the URL of a redirect.
        return request.followRedirects > 0 ? "follows no redirect; remove 'follow_redirects'" : nil
    }

    func obstacle(inBodyOf request: CurlRequest) -> String? {
        let member = place == .form ? "form" : "json"
        // With another type, the server would read the field as a part of the job's own data.
        let type = place == .form ? /application\/x-www-form-urlencoded/ : /application\/(?:[a-z0-9.-]+\+)?json/
        let types = request.headers.filter { ["content-type", "content-encoding"].contains($0.name.lowercased()) }
        guard ["POST", "PUT", "PATCH"].contains(request.method), types.count == 1,
            types[0].value.wholeMatch(of: type) != nil, types[0].name.lowercased() == "content-type"
        else {
            return "goes into the body of a POST, PUT or PATCH; set 'method' and '\(member)', "
                + "and no header Content-Type or Content-Encoding"
        }
        // The worker does not search a file for a field with the same name.
        guard request.upload == nil else { return "cannot go into a file; send the other fields in '\(member)'" }
        let body = request.body ?? []
        if place == .json {
            guard let json = try? RawJSON(body), Self.setting(path[...], to: "", in: json) != nil else {
                return "needs an object in 'json' that does not have '\(name)' itself"
            }
            return nil
        }
        let fields = Self.ascii(String(decoding: body, as: UTF8.self)).split { $0 == "&" || $0 == ";" }
        let isTaken = fields.contains { Self.name(ofParameter: $0).lowercased() == name.lowercased() }
        return isTaken ? "sets the field '\(name)'; remove it from 'form'" : nil
    }

    /// Adds the field to a request without an ``obstacle(in:to:)``.
    func add(_ secret: String, to request: inout CurlRequest, at target: CurlURL) {
        // The field comes first. If a server returns only the start of a request, the job cannot move the cut into the secret.
        let field = FormEncoding.text(of: [(name, secret)])
        if place != .query { request.hasSecretBody = true }
        switch place {
        case .query:
            let query = [field] + Self.parts(of: target).query.map(String.init)
            request.url = "\(Self.ascii(target.text).prefix { $0 != "?" && $0 != "#" })?\(query.joined(separator: "&"))"
        case .form:
            let rest = request.body ?? []
            request.body = Array((rest.isEmpty ? field : "\(field)&").utf8) + rest
        case .json:
            guard let json = try? RawJSON(request.body ?? []), let body = Self.setting(path[...], to: secret, in: json)
            else { preconditionFailure("the request has an obstacle") }
            request.body = Array(body.utf8)
        }
    }

    /// The text of an object with one more member. Nil if the path leads through something else, or if the member exists.
    private static func setting(_ path: ArraySlice<String>, to secret: String, in object: RawJSON) -> String? {
        guard let name = path.first, let members = object.members else { return nil }
        // Some servers ignore the case of names.
        let alike = members.filter { $0.name.lowercased() == name.lowercased() }
        var inner: String?
        if path.count > 1, alike.count <= 1, alike.allSatisfy({ $0.name == name }) {
            inner = setting(path.dropFirst(), to: secret, in: alike.first?.value ?? RawJSON(unchecked: "{}"))
        }
        guard inner != nil || path.count == 1 && alike.isEmpty else { return nil }
        return JSONWriter.object { json in
            if let inner { json.member(named: name, json: inner) } else { json.member(named: name, secret) }
            for member in members where member.name != name { json.member(named: member.name, json: member.value.text) }
        }.text
    }

    /// Escapes all other bytes. Swift joins some Unicode characters with the next one, and would then not see a `&` that the server sees.
    private static func ascii(_ text: String) -> String {
        text.encodingPercent(except: ##"!"#$%&'()*+,-./:;<=>?@[\]^_`{|}~"##)
    }

    private static func parts(of url: CurlURL) -> (path: Substring, query: [Substring]) {
        let rest = ascii(url.text).drop { $0 != "/" }.dropFirst(2).drop { $0 != "/" }.prefix { $0 != "#" }
        return (rest.prefix { $0 != "?" }, rest.drop { $0 != "?" }.dropFirst().split(separator: "&"))
    }

    private static func name(ofParameter parameter: Substring) -> String {
        let name = parameter.prefix { $0 != "=" }.replacing("+", with: " ")
        return String(
            name.replacing(/%([0-7][0-9A-Fa-f])/) { String(Unicode.Scalar(UInt8($0.1, radix: 16) ?? 0)) })
    }
}
