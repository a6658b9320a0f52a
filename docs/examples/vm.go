// A VM from beginning to end, with a client that openapi-generator makes.
//
// With BLIXARD_ENDPOINT (https://...), BLIXARD_TOKEN and BLIXARD_CA_FILE set, openapi.json here, and
// `pip install openapi-generator-cli`:
//
//	$ openapi-generator-cli generate -g go -i openapi.json -o api -p packageName=api,enumClassPrefix=true,withGoMod=false
//	$ go mod init example
//	$ SSL_CERT_FILE="$BLIXARD_CA_FILE" go run vm.go "$DISK"
//
// DISK is the path of an image on the node, below its images.import_dirs, and here as well.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"example/api"
)

func check(err error) {
	var refused *api.GenericOpenAPIError
	if errors.As(err, &refused) {
		log.Fatalf("%s: %s", err, refused.Body())
	} else if err != nil {
		log.Fatal(err)
	}
}

// ok is the reply of a call that has to succeed.
func ok[T any](reply T, _ *http.Response, err error) T {
	check(err)
	return reply
}

// last is the last item of a stream. One that fails after it has begun ends with an error.
func last[T any](lines io.Reader) (item T) {
	for decoder := json.NewDecoder(lines); decoder.More(); {
		var line json.RawMessage
		var failed api.ErrorReply
		check(decoder.Decode(&line))
		if json.Unmarshal(line, &failed) == nil {
			log.Fatal(failed.Error.Message)
		}
		check(json.Unmarshal(line, &item))
	}
	return item
}

func main() {
	disk := os.Args[1]
	settings := api.NewConfiguration()
	settings.Servers = api.ServerConfigurations{{URL: os.Getenv("BLIXARD_ENDPOINT")}}
	client := api.NewAPIClient(settings)
	images, vms := client.VmImageServiceAPI, client.VmServiceAPI
	ctx := context.WithValue(context.Background(), api.ContextAccessToken, os.Getenv("BLIXARD_TOKEN"))
	wait := func(condition api.WaitCondition) *api.WaitVmReply {
		request := api.NewWaitVmRequest("web1", []api.WaitCondition{condition})
		request.SetTimeoutSeconds(300)
		return ok(vms.WaitVm(ctx).WaitVmRequest(*request).Execute())
	}

	share := api.NewShareVmImageRequest("example", "1", disk)
	shared := last[api.ImportProgress](ok(images.ShareVmImage(ctx).ShareVmImageRequest(*share).Execute()))
	image := shared.GetImage()
	fmt.Printf("shared %s:%s, a disk of %d bytes\n", image.Name, image.Version, image.VirtualSizeBytes)

	request, err := json.Marshal(api.NewUploadVmImageRequest("example", "2"))
	check(err)
	file, err := os.Open(disk)
	check(err)
	image = ok(images.UploadVmImage(ctx).Request(string(request)).Body(file).Execute()).Image
	fmt.Printf("uploaded %s:%s\n", image.Name, image.Version)

	spec := api.NewVmSpecInput("web1")
	spec.SetImage("example:1")
	spec.SetMemoryMib(256)
	create := api.NewCreateVmRequest(*spec)
	create.SetPower(api.POWER_RUNNING)
	ok(vms.CreateVm(ctx).CreateVmRequest(*create).Execute())
	wait(api.WAITCONDITION_RUNNING)
	for _, vm := range ok(vms.ListVms(ctx).Execute()).Vms {
		fmt.Println(vm.Spec.Name, vm.Status.State)
	}

	// The generated functions wait for a stream's end: so the console is waited for, and then read.
	speaks := api.NewWaitVmRequest("web1", []api.WaitCondition{api.WAITCONDITION_CONSOLE})
	speaks.SetConsoleText(" ")
	speaks.SetTimeoutSeconds(300)
	ok(vms.WaitVm(ctx).WaitVmRequest(*speaks).Execute())
	read := api.NewReadVmConsoleRequest("web1")
	if last[api.ConsoleChunk](ok(vms.ReadVmConsole(ctx).ReadVmConsoleRequest(*read).Execute())).Data != "" {
		fmt.Println("its console speaks")
	}

	ok(vms.StopVm(ctx).StopVmRequest(*api.NewStopVmRequest("web1")).Execute())
	fmt.Println("web1", wait(api.WAITCONDITION_STOPPED).GetVm().Status.State)
	ok(vms.DeleteVm(ctx).DeleteVmRequest(*api.NewDeleteVmRequest("web1")).Execute())
	wait(api.WAITCONDITION_ABSENT)

	_, _, err = vms.GetVmStatus(ctx).GetVmStatusRequest(*api.NewGetVmStatusRequest("web1")).Execute()
	var refused *api.GenericOpenAPIError
	if errors.As(err, &refused) {
		said := refused.Model().(api.ErrorReply).Error
		fmt.Printf("%s, %s: %s\n", said.Code, said.Field, said.Message)
	}
}
