//! Tests that a path from another host stays below the directory allowed by a collect rule.

use super::*;

/// A test setup in which resources must stay below `srv`. The link `srv/web1` points to `out`,
/// outside `srv`.
struct Fenced {
    scene: Scene,
    out: PathBuf,
}

impl Fenced {
    fn new() -> Self {
        let mut scene = Scene::new();
        let top = scene.dir.path().canonicalize().unwrap();
        let (srv, out) = (top.join("srv"), top.join("out"));
        fs::create_dir_all(srv.join("real")).unwrap();
        fs::create_dir_all(out.join("sub")).unwrap();
        fs::write(out.join("vhost"), "ours").unwrap();
        symlink(&out, srv.join("web1")).unwrap();
        symlink("../out", srv.join("relative")).unwrap();
        symlink(srv.join("real"), srv.join("inside")).unwrap();
        scene.cx.within = Some(srv.into());
        Fenced { scene, out }
    }

    async fn run(&self, name: &str, fields: Texts<'_>) -> Result<Outcome, String> {
        self.scene.run(&format!("srv/{name}"), fields).await
    }

    fn unchanged_outside(&self) {
        assert_eq!(fs::read_to_string(self.out.join("vhost")).unwrap(), "ours");
        let mut names: Vec<_> = fs::read_dir(&self.out)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        assert_eq!(names, ["sub", "vhost"]);
        assert_eq!(fs::metadata(self.out.join("vhost")).unwrap().mode() & 0o777, 0o644);
    }
}

#[tokio::test]
async fn planted_link_leads_no_run_out_of_the_directory() {
    let mut fenced = Fenced::new();
    fs::set_permissions(fenced.out.join("vhost"), fs::Permissions::from_mode(0o644)).unwrap();
    for apply in [true, false] {
        fenced.scene.cx.apply = apply;
        for name in ["web1/vhost", "relative/vhost", "web1/sub/deep/vhost"] {
            for fields in [
                &[("content", "theirs")][..],
                &[("content", "theirs"), ("parents", "true")],
                &[("state", "absent")],
                &[("state", "exists"), ("mode", "0777")],
                &[("content", "theirs"), ("force", "true"), ("recurse", "true")],
            ] {
                let refused = fenced.run(name, fields).await.unwrap_err();
                assert!(refused.starts_with("cannot access "), "{refused}");
                assert!(refused.contains(": the symbolic link"), "{refused}");
                assert!(refused.contains("/srv/ (XC04); "), "{refused}");
                assert!(refused.contains("leads outside"), "{refused}");
            }
        }
        let tree = fenced.run("web1/sub/", &[("state", "absent"), ("recurse", "true")]).await;
        assert!(tree.unwrap_err().contains("XC04"));
        fenced.unchanged_outside();
    }
}

#[tokio::test]
async fn file_within_the_directory_is_written_with_its_parents() {
    let fenced = Fenced::new();
    for (name, real) in [
        ("real/a", "real/a"),
        ("inside/b", "real/b"),
        ("new/deep/c", "new/deep/c"),
        ("inside/new/d", "real/new/d"),
    ] {
        let fields = [("content", "x"), ("parents", "true")];
        changed(fenced.run(name, &fields).await);
        assert_eq!(fenced.run(name, &fields).await, Ok(Outcome::Unchanged), "{name}");
        let real = fenced.scene.path("srv").join(real);
        assert_eq!(fs::read_to_string(real).unwrap(), "x", "{name}");
        changed(fenced.run(name, &[("state", "absent")]).await);
    }
    fenced.unchanged_outside();
}

#[tokio::test]
async fn directory_opened_for_a_local_file_is_not_reused_for_others() {
    let mut fenced = Fenced::new();
    fenced.scene.cx.directories =
        OpenDirectories::keeping(&quorate_machine::directory_turn::DirectoryTurns::default());
    let mut local = fenced.scene.cx.clone();
    local.within = None;
    let path = fenced.scene.path("srv/web1/vhost");
    let ours = build(path.to_str().unwrap(), &[("content", "ours")]).unwrap();
    assert_eq!(ours.run(&local).await, Ok(Outcome::Unchanged));
    let refused = fenced.run("web1/vhost", &[("content", "theirs")]).await.unwrap_err();
    assert!(refused.contains("XC04"), "{refused}");
    assert_eq!(fs::read_to_string(path).unwrap(), "ours");
}

#[tokio::test]
async fn missing_directory_of_the_rule_is_made() {
    let mut scene = Scene::new();
    let top = scene.dir.path().canonicalize().unwrap();
    scene.cx.within = Some(top.join("a/srv").into());
    changed(scene.run("a/srv/b/f", &[("content", "x"), ("parents", "true")]).await);
    assert_eq!(fs::read_to_string(top.join("a/srv/b/f")).unwrap(), "x");
    let refused = scene.run("a/other", &[("content", "x")]).await.unwrap_err();
    assert!(refused.contains("leads outside"), "{refused}");
}
