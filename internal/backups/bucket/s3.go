package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const scheme = "s3://"

// IsS3 reports whether the text names a bucket, and not a folder.
func IsS3(text string) bool { return strings.HasPrefix(strings.ToLower(text), scheme) }

// S3Config says where a bucket is, and how to reach it.
type S3Config struct {
	URL    string              // s3://bucket/prefix
	Getenv func(string) string // gives the AWS_* variables
	Role   bool                // ask the cloud's metadata service for the credentials of the machine's role
	// Stall is how long a request may make no progress. If it is 0, that is 30 s.
	Stall time.Duration
}

// S3 is a Bucket with a service that is compatible with S3.
type S3 struct {
	client         minio.Core
	bucket, prefix string // prefix is empty, or ends with a slash
	name           string
}

// Name returns the String of the bucket, without contacting it.
func (c S3Config) Name() (string, error) {
	s, _, err := c.parse()
	if err != nil {
		return "", err
	}
	return s.name, nil
}

func (c S3Config) parse() (s *S3, endpoint *url.URL, err error) {
	s = new(S3)
	bucket, prefix, _ := strings.Cut(strings.TrimSpace(c.URL[len(scheme):]), "/")
	folders := strings.FieldsFunc(prefix, func(r rune) bool { return r == '/' })
	if s3utils.CheckValidBucketName(bucket) != nil || strings.ContainsAny(c.URL, "@?#") ||
		strings.Contains(bucket, ":") || slices.Contains(folders, ".") || slices.Contains(folders, "..") {
		// The text is not shown, since it may have a secret.
		return nil, nil, errors.New("write a bucket as s3://BUCKET/PREFIX; its service and its keys come from " +
			"AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	if s.bucket = bucket; len(folders) > 0 {
		s.prefix = strings.Join(folders, "/") + "/"
	}
	s.name = strings.TrimSuffix(scheme+bucket+"/"+s.prefix, "/")
	given := strings.TrimSpace(cmp.Or(c.Getenv("AWS_ENDPOINT_URL_S3"), c.Getenv("AWS_ENDPOINT_URL")))
	if given == "" {
		return s, &url.URL{Scheme: "https", Host: "s3.amazonaws.com"}, nil
	} else if !strings.Contains(given, "://") {
		given = "https://" + given
	}
	endpoint, err = url.Parse(given)
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || endpoint.Host == "" ||
		endpoint.User != nil || strings.Trim(endpoint.Path, "/") != "" {
		return nil, nil, errors.New("AWS_ENDPOINT_URL takes https://HOST or http://HOST:PORT, " +
			"without a bucket or a path")
	}
	s.name += " at " + endpoint.Host
	return s, endpoint, nil
}

// Open returns the bucket. It sends no request to it.
func (c S3Config) Open() (*S3, error) {
	s, endpoint, err := c.parse()
	if err != nil {
		return nil, err
	}
	o := &minio.Options{
		Secure: endpoint.Scheme == "https", MaxRetries: 3,
		Region: strings.TrimSpace(cmp.Or(c.Getenv("AWS_REGION"), c.Getenv("AWS_DEFAULT_REGION"))),
	}
	if o.Creds, err = c.credentials(); err != nil {
		return nil, err
	}
	if o.Transport, err = c.transport(); err != nil {
		return nil, err
	}
	s.client.Client, err = minio.New(endpoint.Host, o)
	return s, err
}

func (c S3Config) credentials() (*credentials.Credentials, error) {
	get := func(name string) string { return strings.TrimSpace(c.Getenv(name)) } // secrets often end with a newline
	switch id, secret := get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY"); {
	case c.Role:
		return credentials.NewIAM(""), nil
	case id != "" && secret != "":
		return credentials.NewStaticV4(id, secret, get("AWS_SESSION_TOKEN")), nil
	case id != "" || secret != "":
		return nil, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY go together, and only one is set")
	}
	file := credentials.NewFileAWSCredentials(get("AWS_SHARED_CREDENTIALS_FILE"), get("AWS_PROFILE"))
	keys, err := file.GetWithContext(nil)
	if err == nil && keys.AccessKeyID == "" {
		err = errors.New("the profile has none")
	}
	if err != nil {
		return nil, fmt.Errorf("there are no keys for the bucket (%w); set AWS_ACCESS_KEY_ID and "+
			"AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or give --s3-role for the role of a machine or a pod", err)
	}
	return file, nil
}

func (s *S3) String() string { return s.name }

// advice says what to do about the errors of the service, by their codes.
var advice = map[string]string{
	"NoSuchBucket":                 "create the bucket first",
	"AccessDenied":                 "the keys must allow listing, reading, writing and deleting under the prefix",
	"InvalidAccessKeyId":           "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL",
	"SignatureDoesNotMatch":        "check AWS_SECRET_ACCESS_KEY",
	"ExpiredToken":                 "restart the command with new keys, or give --s3-role",
	"RequestTimeTooSkewed":         "check this machine's clock",
	"AuthorizationHeaderMalformed": "check AWS_REGION",
	"PermanentRedirect":            "check AWS_REGION",
	"InvalidObjectState":           "the object is in an archive tier; have the service restore it first",
	"QuotaExceeded":                "the bucket is full; nothing is pruned until it has room for an upload",
	"XMinioStorageFull":            "the bucket is full; nothing is pruned until it has room for an upload",
}

// failed describes the error of a request, if there is one.
func (s *S3) failed(doing, name string, err error) error {
	switch answer := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case answer.Code == "NoSuchKey":
		err = fs.ErrNotExist
	case answer.Code != "":
		err = errors.New(strings.TrimSuffix(fmt.Sprintf("the service answers %d %s: %.200s; %s", answer.StatusCode,
			answer.Code, strings.TrimSuffix(answer.Message, "."), advice[answer.Code]), "; "))
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errors.New("the service has stopped answering")
	default:
		if request, ok := errors.AsType[*url.Error](err); ok {
			err = request.Err // without the long address
		}
	}
	return fmt.Errorf("%s %s%s/%s%s: %w", doing, scheme, s.bucket, s.prefix, name, err)
}

// multipart is the size from which the library uploads an object in parts.
const multipart = 16 << 20

// Put implements Bucket. It sends an MD5 sum, which every service checks, whereas some refuse newer checksums.
func (s *S3) Put(ctx context.Context, name string, data *io.SectionReader) error {
	info, err := s.client.Client.PutObject(ctx, s.bucket, s.prefix+name, io.NewSectionReader(data, 0, data.Size()),
		data.Size(), minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true})
	if err == nil && info.ETag == "" {
		err = errNotS3
	}
	if data.Size() >= multipart { // no sum covers the whole, and its last request cannot be repeated
		has, unknown := s.client.StatObject(ctx, s.bucket, s.prefix+name, minio.StatObjectOptions{})
		if unknown == nil && has.Size == data.Size() {
			return nil
		} else if unknown == nil {
			unknown = fmt.Errorf("the service has kept %d of its %d bytes", has.Size, data.Size())
		}
		err = cmp.Or(err, unknown)
	}
	return s.failed("write", name, err)
}

// Get implements Bucket.
func (s *S3) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	body, _, _, err := s.client.GetObject(ctx, s.bucket, s.prefix+name, minio.GetObjectOptions{})
	return body, s.failed("read", name, err)
}

// List implements Bucket.
func (s *S3) List(ctx context.Context, folder string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		o := minio.ListObjectsOptions{Prefix: s.prefix, Recursive: true, FetchOwner: new(false)}
		if folder != "" {
			o.Prefix += folder + "/"
		}
		for info := range s.client.ListObjectsIter(ctx, s.bucket, o) {
			if !yield(Object{strings.TrimPrefix(info.Key, s.prefix), info.Size}, s.failed("list", folder, info.Err)) ||
				info.Err != nil {
				return
			}
		}
		if ctx.Err() != nil { // the library ends the list without an error
			yield(Object{}, ctx.Err())
		}
	}
}

// Delete implements Bucket. It sends a request for each object, since some services cannot delete several at once.
func (s *S3) Delete(ctx context.Context, names []string) error {
	return Each(ctx, names, 8, func(name string) error {
		err := s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{})
		if err = s.failed("delete", name, err); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}

// Sweep implements Bucket.
func (s *S3) Sweep(ctx context.Context, before time.Time, isOurs func(name string) bool) error {
	for key, id := "", ""; ; {
		page, err := s.client.ListMultipartUploads(ctx, s.bucket, s.prefix, key, id, "", 1000)
		if code := minio.ToErrorResponse(err).Code; code == "NoSuchUpload" || code == "NotImplemented" {
			return nil
		} else if err != nil {
			return s.failed("list the unfinished uploads in", "", err)
		}
		for _, upload := range page.Uploads {
			if name := strings.TrimPrefix(upload.Key, s.prefix); isOurs(name) && upload.Initiated.Before(before) {
				err := s.client.AbortMultipartUpload(ctx, s.bucket, upload.Key, upload.UploadID)
				if err != nil && minio.ToErrorResponse(err).Code != "NoSuchUpload" {
					return s.failed("abort the upload of", name, err)
				}
			}
		}
		if key, id = page.NextKeyMarker, page.NextUploadIDMarker; !page.IsTruncated || key == "" {
			return nil
		}
	}
}

// KeepsDeleted implements Bucket.
func (s *S3) KeepsDeleted(ctx context.Context) bool {
	versioning, err := s.client.GetBucketVersioning(ctx, s.bucket)
	return err == nil && versioning.Enabled()
}
